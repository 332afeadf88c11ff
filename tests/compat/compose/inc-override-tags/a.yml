services:
  a: {image: x, user: u, ports: ["80:80"], environment: [A=1, B=1]}
  b: {image: x}
