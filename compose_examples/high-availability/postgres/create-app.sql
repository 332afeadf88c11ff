-- Patroni runs this once, when the first member has created its files.
set synchronous_commit = local;
\getenv password DB_PASSWORD
create role app login password :'password';
create database app owner app;
