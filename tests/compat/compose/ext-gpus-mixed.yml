services:
  a: {image: x, gpus: all}
  b: {extends: a, gpus: [{count: 1}]}
