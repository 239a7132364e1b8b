# Run with: consentd policy test examples/shop-pages/policy_test.yaml
policy: policy.yaml
tests:
  - name: Each mailing needs its own confirmation
    events:
      - {kind: GRANTED, scope: {permissions: [newsletter/email, invitations/email]}}
      - {kind: CONFIRMED, scope: {permissions: [newsletter/email]}}
    expect: {newsletter/email: ALLOW CONSENT, invitations/email: DENY UNCONFIRMED}

  - name: An objection to advertising stops recommendations
    events:
      - {kind: GRANTED, ago: 1w, scope: {permissions: [recommendations/web]}}
      - {kind: OBJECTED, objection: MARKETING}
    expect: {recommendations/web: DENY}
