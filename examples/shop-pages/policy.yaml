# The permissions of README.md.
# Where a # has no space behind it, the line is optional: remove the # to use it.
notice: {current: 1, min_material: 1}

# For a banner that makes TC strings (IAB TCF), uncomment both lines with tcf. Without them, a
# string can refuse, but not allow. Replace 755 by your own id in the Global Vendor List. If you
# have none, write {publisher: true}.
#tcf: {vendor: 755, consent: [1, 5, 6]}

purposes:
  newsletter:
    description: Offers and news
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true}
  invitations:
    description: Invitations to events
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true}
  recommendations:
    description: Products chosen by what somebody looked at and bought
    profiling_for_marketing: true # they promote the shop's goods by a profile
    gpc: objection # Global Privacy Control and "do not sell" are objections
    terminal_equipment: true
    expires_after: 13mo
    #tcf: [1, 5, 6]
    channels:
      web: {bases: [consent]}
