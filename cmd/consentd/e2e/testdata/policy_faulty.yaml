purposes:
  newsletter:
    direct_marketing: true
    channels:
      email:
        bases: [legitimate_interest]
      post:
        bases: []
    colour: blue
