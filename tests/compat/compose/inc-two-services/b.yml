services:
  a: {image: y, ports: ["81:81"], post_start: [{command: b}]}
volumes: {data: {labels: {b: 2}, driver: b}}
