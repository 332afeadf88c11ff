#: also over.yml
services: {a: {image: x, networks: [n]}}
networks: {n: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}
