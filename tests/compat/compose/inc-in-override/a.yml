services: {a: {image: y, user: inc, ports: ["2:2"]}}
