services: {a: {healthcheck: {disable: true}}}
