#: also over.yml
services: {a: {image: x, label_file: a.env}}
