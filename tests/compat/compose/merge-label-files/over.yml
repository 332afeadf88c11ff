services: {a: {label_file: [b.env, a.env]}}
