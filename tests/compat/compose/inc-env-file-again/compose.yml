include: [a.yml]
services: {a: {env_file: a.env}}
