# Recommendations from browsing history, based on consent. Check with: consentd check ID recommendations
# Lines that start with # and no space are optional settings. Uncomment them to use them.

# If you use a TCF CMP, uncomment both tcf lines. Without them, a TC string can deny, but never
# allow. Replace 755 with your own id in the Global Vendor List. If you have no id, write
# {publisher: true} instead, and make sure that the CMP fills the Publisher TC segment.
#tcf: {vendor: 755, consent: [1, 5, 6]}

purposes:
  recommendations:
    profiling_for_marketing: true # a shop uses them to promote goods; a news site may set false
    gpc: objection # treat Global Privacy Control and "do not sell" as objections
    terminal_equipment: true # tracks views with a cookie or device id
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 5, 6] # device access, creating content profiles, using them to select content
    #profiled_ads_online: true # for paid placements on online platforms: none for minors (Art. 28 DSA)
