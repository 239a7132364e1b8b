age_of_consent:
  default: 16
  by_country: {AT: 14, FR: 15}
notice: {current: 3, min_material: 2}
purposes:
  newsletter:
    description: Offers and news of the shop, by e-mail, post or phone.
    direct_marketing: true
    channels:
      email:
        bases: [consent, existing_customer]
        double_opt_in: true
      post:
        bases: [legitimate_interest]
        assessment: LIA-2026-01, letters to customers
        notice_at_collection: true
        relationships: [customer]
      phone:
        bases: [consent]
  recommendations:
    description: Products chosen by what somebody looked at and bought, in the shop and in its app.
    terminal_equipment: true
    bases: [consent]
    channels:
      web:
      app:
  ad_personalization:
    description: Advertisements chosen by a profile.
    terminal_equipment: true
    profiling_for_marketing: true
    bases: [consent]
    channels:
      web:
      app:
  crm_storage:
    description: Keeping customers' orders and letters. First for the contract, then because bookkeeping law says so.
    bases: [contract, legal_obligation]
    necessary_for_contract: true
    statute: Sec. 147 AO, Sec. 257 HGB
    exempt_from:
      erasure: legal_obligation
      restriction: storage
