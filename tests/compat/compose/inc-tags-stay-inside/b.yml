services: {a: {image: x, labels: {b: 2}}}
