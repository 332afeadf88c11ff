services: {a: {image: x, user: inc, hostname: h}}
