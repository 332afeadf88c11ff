#: also over.yml
services:
  a: {image: x, depends_on: {b: {condition: service_started, required: false}}}
  b: {image: x}
