include: [a.yml]
services:
  a:
    ports: !override ["81:81"]
    user: !reset null
