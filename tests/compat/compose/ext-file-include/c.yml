services: {c: {image: c}}
