services:
  a: {image: x, user: u, command: c, environment: [A=1, B=1], volumes: ["data:/v"]}
  b: {image: x}
volumes: {data: {driver: d}}
