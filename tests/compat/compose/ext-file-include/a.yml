include: [c.yml]
services: {a: {image: x}}
