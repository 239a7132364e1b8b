# Run with: consentd policy test examples/adserver/policy_test.yaml
policy: policy.yaml
tests:
  - name: Nothing is allowed without a consent
    expect: {ad_personalization: DENY, ad_measurement: DENY}

  - name: Measurement doesn't include personalization
    events:
      - {kind: GRANTED, scope: {permissions: [ad_measurement]}}
    expect: {ad_measurement: ALLOW, ad_personalization: DENY}

  - name: Global Privacy Control stops both
    events:
      - {kind: GRANTED, ago: 1d, scope: {permissions: [ad_personalization, ad_measurement]}}
    check: {signals: {gpc: true}}
    expect: {ad_personalization: DENY, ad_measurement: DENY}
