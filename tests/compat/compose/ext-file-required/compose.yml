services:
  a: {extends: {file: other.yml, service: y}}
  b: {image: x}
