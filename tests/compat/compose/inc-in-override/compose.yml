#: also over.yml
services: {a: {image: x, user: base, ports: ["1:1"], hostname: h}}
