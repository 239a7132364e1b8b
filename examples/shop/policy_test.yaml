# Run with: consentd policy test examples/shop/policy_test.yaml
policy: policy.yaml
tests:
  - name: A stranger gets no advertising
    expect:
      newsletter/email: DENY
      newsletter/post: DENY
      newsletter/phone: DENY NO_CONSENT
      ad_personalization/web: DENY NO_CONSENT
      ad_personalization/app: DENY NO_CONSENT

  - name: A consent covers only its channel
    events:
      - {kind: GRANTED, ago: 12mo, scope: {permissions: [recommendations/web]}}
    expect: {recommendations/web: ALLOW CONSENT, recommendations/app: DENY NO_CONSENT}

  - name: A consent ends after 13 months
    events:
      - {kind: GRANTED, ago: 14mo, scope: {permissions: [recommendations/web]}}
    expect: {recommendations/web: DENY EXPIRED}

  - name: The newsletter waits for the confirmation
    events:
      - {kind: GRANTED, scope: {permissions: [newsletter/email]}}
    expect: {newsletter/email: DENY UNCONFIRMED}

  - name: Customers get offers for similar goods
    events:
      - kind: ATTRIBUTES_SET
        attributes: {relationship: CUSTOMER, address_from_sale: true, opt_out_notice_given: true}
    check: {similar_goods: true}
    expect: {newsletter/email: ALLOW EXISTING_CUSTOMER, newsletter/phone: DENY}

  - name: Bookkeeping outlasts an erasure
    events:
      - {kind: ERASED}
    expect: {crm_storage: ALLOW LEGAL_OBLIGATION, newsletter/post: DENY}
