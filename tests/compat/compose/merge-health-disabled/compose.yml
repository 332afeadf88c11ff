#: also over.yml
services: {a: {image: x, healthcheck: {test: [CMD, a], interval: 1s}}}
