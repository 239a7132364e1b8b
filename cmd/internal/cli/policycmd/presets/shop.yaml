# A policy for a shop. Advertising and profiling need consent, and order emails need a contract.
# Lines that start with # and no space are optional settings. Uncomment them to use them.

# If you use a TCF CMP, uncomment all tcf lines. Without them, a TC string can deny, but never
# allow. Replace 755 with your own id in the Global Vendor List. If you have no id, write
# {publisher: true} instead, and make sure that the CMP fills the Publisher TC segment.
#tcf: {vendor: 755, consent: [1, 3, 4, 5, 6]}

purposes:
  newsletter: # newsletter/email
    direct_marketing: true
    bases: [consent]
    double_opt_in: true
    channels: {email: }
  order_mails: # order_mails/email: must not contain any advertising
    direct_marketing: false
    bases: [contract]
    necessary_for_contract: true
    channels: {email: }
  recommendations:
    profiling_for_marketing: true # uses a profile to promote the shop's goods
    gpc: objection # treat Global Privacy Control and "do not sell" as objections
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 5, 6]
  ad_personalization:
    profiling_for_marketing: true
    gpc: objection
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 3, 4]
    #profiled_ads_online: true # for online platforms: no profile-based ads for minors (Art. 28 DSA)
