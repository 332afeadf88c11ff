insert into notes (text) values ('Welcome');
