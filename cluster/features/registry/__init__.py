"""The built-in registry: managers keep pushed images, and every node's engine pulls them."""
