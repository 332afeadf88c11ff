services:
  a: {image: x, gpus: [{count: 1}], deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 1}]}}}}
  b: {extends: a, gpus: [{count: 1}, {count: 2}], deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 1}]}}}}
