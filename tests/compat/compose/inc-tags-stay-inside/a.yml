services: {a: {image: x, labels: !override {a: 1}}}
