include: [a.yml]
services: {a: {build: {secrets: [s]}}}
