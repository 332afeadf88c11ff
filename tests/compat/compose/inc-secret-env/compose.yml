include: [sub/a.yml]
