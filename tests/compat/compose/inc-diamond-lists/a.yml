include: [c.yml]
