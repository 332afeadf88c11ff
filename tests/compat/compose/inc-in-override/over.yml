include: [a.yml]
services: {a: {ports: ["3:3"], hostname: !reset null}}
