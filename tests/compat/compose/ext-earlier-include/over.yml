services: {b: {extends: a}}
