# What a web shop may do with its customers' and readers' data, and what each permission rests on. This is an example and no legal
# advice. docs/policy-keys.md describes every key. To check and use a changed copy:
#
#   consentd policy validate policy.yaml
#   consentd policy apply policy.yaml --dry-run     how many decisions would change
#   consentd policy apply policy.yaml
#
# Whatever isn't declared here can't be asked, and whatever nothing here allows is denied.
# Where a # has no space behind it, the line is optional: remove the # to use it.

# Under this age a consent needs a guardian's authorisation (Art. 8 GDPR). Countries may set it lower, down to 13.
age_of_consent:
  default: 16
  by_country: {AT: 14, FR: 15}

# Version 3 of the privacy notice stands. Who consented when version 2 stood is informed well enough still; version 1 said too little,
# and neither does a consent count whose version nobody knows. This holds for all purposes, until one says otherwise.
notice: {current: 3, min_material: 2}

# What the letter to a person says who asks for their data (Art. 15 GDPR).
recipients: {en: our mailing service, de: unser Versanddienst}
storage_period: {en: three years after your last order, de: drei Jahre nach der letzten Bestellung}
origin: {en: from you, de: von Ihnen}

# For a banner that makes TC strings (IAB TCF), uncomment all lines with tcf. Without them, a
# string can refuse, but not allow. Replace 755 by your own id in the Global Vendor List. If you
# have none, write {publisher: true}.
#tcf: {vendor: 755, consent: [1, 3, 4, 5, 6]}

purposes:
  newsletter:
    title: {en: News and offers, de: Neuigkeiten und Angebote}
    description: Offers and news of the shop, by e-mail, post or phone.
    # Advertising: an objection to marketing ends it (Art. 21(2) GDPR), and Sec. 7 UWG says which channels need consent.
    direct_marketing: true
    channels:
      # This is the permission newsletter/email. It rests on consent, confirmed by a click on a link that was sent (double opt-in).
      # Customers who were never asked may get e-mails about goods similar to what they bought (Sec. 7(3) UWG). Who said no gets none.
      email:
        bases: [consent, existing_customer]
        double_opt_in: true

      # Letters to customers, without asking first, but with a word on how to object.
      post:
        bases: [legitimate_interest]
        assessment: LIA-2026-01, letters to customers
        notice_at_collection: true
        relationships: [customer]

      # Calls need a consent that was given before (Sec. 7(2) no. 1 UWG). Each call is to be recorded as a use (Sec. 7a UWG).
      phone:
        bases: [consent]

  recommendations:
    title: {en: Product recommendations, de: Produktempfehlungen}
    description: Products chosen by what somebody looked at and bought, in the shop and in its app.
    # What somebody looked at is read from the device, which nobody asked the shop for: that needs consent (Sec. 25 TDDDG).
    terminal_equipment: true
    # They promote the shop's goods by a profile: an objection to marketing or profiling ends them.
    profiling_for_marketing: true
    gpc: objection # Global Privacy Control and "do not sell" are objections
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 5, 6]
    channels:
      web:
      app:

  ad_personalization:
    title: {en: Personalized ads, de: Personalisierte Werbung}
    description: Advertisements chosen by a profile.
    terminal_equipment: true
    profiling_for_marketing: true
    gpc: objection
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 3, 4]
    #profiled_ads_online: true # on an online platform, minors get no such ads (Art. 28 DSA)
    channels:
      web:
      app:

  # A purpose without channels is a permission itself: crm_storage.
  crm_storage:
    title: {en: Storage of orders and letters, de: Aufbewahrung von Bestellungen und Briefen}
    description: Keeping customers' orders and letters. First for the contract, then because bookkeeping law says so.
    bases: [contract, legal_obligation]
    necessary_for_contract: true
    statute: Sec. 147 AO, Sec. 257 HGB
    # An erasure leaves what the law says must be kept (Art. 17(3)(b) GDPR), and so does a restriction (Art. 18(2): storage goes on).
    exempt_from:
      erasure: legal_obligation
      restriction: storage
