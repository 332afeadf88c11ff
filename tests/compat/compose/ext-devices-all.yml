services:
  a: {image: x, deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}}
  b: {extends: a, deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: all}]}}}}
