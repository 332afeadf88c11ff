services:
  x: {image: x, depends_on: {b: {condition: service_started, required: false}}}
  y: {extends: x, depends_on: {b: {condition: service_healthy}}}
