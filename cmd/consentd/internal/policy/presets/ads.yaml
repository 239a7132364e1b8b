# Personalized ads, for people who agreed: consentd check ID ad_personalization
purposes:
  ad_personalization:
    terminal_equipment: true # reads a cookie or a device's id
    profiling_for_marketing: true
    gpc: objection # Global Privacy Control from a browser is an objection
    bases: [consent]
