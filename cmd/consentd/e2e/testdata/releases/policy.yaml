# All releases read this policy. It has no durations, so no answer depends on the day.
notice: {current: 1, min_material: 1}
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent]}
      post:
        bases: [legitimate_interest]
        assessment: LIA-1
        notice_at_collection: true
        relationships: [customer]
  crm: {bases: [contract], necessary_for_contract: true}
