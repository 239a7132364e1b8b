# What a shop does with its customers' data. Advertising and profiles need consent, order mails a contract.
# Where a # has no space behind it, the line is optional: remove the # to use it.

# For a banner that makes TC strings (IAB TCF), uncomment all lines with tcf. Without them, a
# string can refuse, but not allow. Replace 755 by your own id in the Global Vendor List. If you
# have none, write {publisher: true}, and have the banner fill the segment "Publisher TC".
#tcf: {vendor: 755, consent: [1, 3, 4, 5, 6]}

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
    profiling_for_marketing: true # they promote the shop's goods by a profile
    gpc: objection # Global Privacy Control and "do not sell" are objections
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
    #profiled_ads_online: true # on an online platform, minors get no such ads (Art. 28 DSA)
