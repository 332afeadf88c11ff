services: {a: {image: x, user: u, ports: ["1:1"]}}
