services: {a: {image: x, env_file: [a.env, b.env]}}
