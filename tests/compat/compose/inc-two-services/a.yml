services:
  a: {image: x, user: a, ports: ["80:80"], volumes: ["data:/v"], post_start: [{command: a}]}
volumes: {data: {labels: [a=1], driver: a}}
