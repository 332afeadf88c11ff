include: [a.yml, b.yml]
