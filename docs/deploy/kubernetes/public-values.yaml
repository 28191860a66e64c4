# Chart values for a public server with automatic HTTPS. Replace example.com with your domain.
server:
  domain: example.com
  # You agree to Let's Encrypt's terms of service.
  acceptTerms: true
  secrets:
    tokens: pico-tokens
  service:
    type: LoadBalancer
