include: [a.yml]
services: {a: {image: x}}
