services: {a: {image: x, user: !reset null, ports: !override ["2:2"]}}
