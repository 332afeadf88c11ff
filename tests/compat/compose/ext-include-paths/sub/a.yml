services: {a: {image: x, volumes: ["./d:/d"], build: ., env_file: e.env}}
