services:
  a: {image: x, environment: [A=1, B=1]}
  b: {image: x}
