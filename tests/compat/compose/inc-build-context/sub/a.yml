services: {a: {build: {dockerfile: D}}}
