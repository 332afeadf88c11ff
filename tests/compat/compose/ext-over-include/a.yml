services: {a: {image: inc, user: inc, hostname: h, ports: ["2:2"]}}
