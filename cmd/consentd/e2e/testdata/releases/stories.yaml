# The policy of stories.tar.gz. It has no durations, so no answer depends on the day.
purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  games: {direct_marketing: false, bases: [consent]}
  ads: {direct_marketing: false, bases: [consent]}
  advice:
    direct_marketing: false
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    relationships: [customer]
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
