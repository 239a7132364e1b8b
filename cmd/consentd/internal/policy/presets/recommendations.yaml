# Recommendations by what people looked at, for those who agreed: consentd check ID recommendations
# Where a # has no space behind it, the line is optional: remove the # to use it.

# For a banner that makes TC strings (IAB TCF), uncomment both lines with tcf. Without them, a
# string can refuse, but not allow. Replace 755 by your own id in the Global Vendor List. If you
# have none, write {publisher: true}, and have the banner fill the segment "Publisher TC".
#tcf: {vendor: 755, consent: [1, 5, 6]}

purposes:
  recommendations:
    profiling_for_marketing: true # a shop promotes its goods by them; a news site may write false
    gpc: objection # Global Privacy Control and "do not sell" are objections
    terminal_equipment: true # remembers what was looked at by a cookie or a device's id
    bases: [consent]
    expires_after: 13mo
    #tcf: [1, 5, 6] # access to the device, profiles for content, content chosen by profiles
    #profiled_ads_online: true # if an online platform is paid for them, minors get none (Art. 28 DSA)
