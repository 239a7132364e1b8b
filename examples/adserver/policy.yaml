# What an ad server may do with the personal data of bid requests. This is an example and no legal advice. docs/policy-keys.md describes
# every key. Where a # has no space behind it, the line is optional: remove the # to use it.

# The ad server's own entry in the Global Vendor List of the IAB. Replace it by yours: this one is Google's of June 2023. No bidder is allowed
# unless the ad server is.
tcf:
  vendor: 755
  consent: [1, 3, 4]
  interest: [2, 7, 9, 10]
  flexible: [2, 7, 9, 10]
  # What the bidders of bidders.json have registered. These entries are made up: `consentd policy vendors` writes the real ones.
  vendors:
    32: {consent: [1], interest: [2, 7], flexible: [7]}
    52: {consent: [1, 3, 4], interest: [2, 7, 10], flexible: [2, 7, 10]}

purposes:
  ad_personalization:
    description: Ads chosen by a profile. Bidders get ids, interests, age and gender.
    direct_marketing: true
    profiling_for_marketing: true
    terminal_equipment: true # ids are read from the device: Sec. 25 TDDDG
    bases: [consent]
    expires_after: 13mo
    # 1: access to the device. 3: profiles for ads. 4: ads chosen by profiles.
    tcf: [1, 3, 4]
    gpc: objection
    #profiled_ads_online: true # on an online platform, minors get no such ads (Art. 28 DSA)

  ad_measurement:
    description: Counting who saw an ad, and clicked. Bidders get the full IP address.
    direct_marketing: false
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    # 7: measuring ads.
    tcf: [1, 7]
    gpc: objection
