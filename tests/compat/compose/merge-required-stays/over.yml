services: {a: {depends_on: {b: {condition: service_healthy}}}}
