# What a shop does with its customers' data. Advertising and profiles need consent, order mails a contract.
purposes:
  newsletter: # newsletter/email
    direct_marketing: true
    bases: [consent]
    double_opt_in: true
    channels: {email: }
  order_mails: # order_mails/email: not a line of advertising
    direct_marketing: false
    bases: [contract]
    necessary_for_contract: true
    channels: {email: }
  recommendations:
    terminal_equipment: true
    bases: [consent]
  ad_personalization:
    terminal_equipment: true
    profiling_for_marketing: true
    gpc: objection # Global Privacy Control from a browser is an objection
    bases: [consent]
