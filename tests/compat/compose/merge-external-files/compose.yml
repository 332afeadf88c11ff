#: also over.yml
services: {a: {image: x, secrets: [s], configs: [c]}}
secrets: {s: {file: missing}}
configs: {c: {content: a}}
