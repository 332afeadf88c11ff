services: {a: {image: x, labels: {a: -0}}}
