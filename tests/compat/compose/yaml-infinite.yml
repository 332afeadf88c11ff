services: {a: {image: x, labels: {x: .inf, y: -.Inf, z: .nan}}}
