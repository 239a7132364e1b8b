# Personalized ads, for people who agreed: consentd check ID ad_personalization
# Where a # has no space behind it, the line is optional: remove the # to use it.

# For a banner that makes TC strings (IAB TCF), uncomment both lines with tcf. Without them, a
# string can refuse, but not allow. Replace 755 by your own id in the Global Vendor List.
# To check bidders, then add their registrations: consentd policy vendors --help
#tcf: {vendor: 755, consent: [1, 3, 4]}

# For visitors from the US, uncomment the two lines with channels, the line "eu:", and the whole
# block "us:". The names change then: check ad_personalization/eu or ad_personalization/us. Consents
# to the old name no longer apply. Opt-outs still do, and a refusal in Europe denies both.
#channels: {eu: web, us: web}

# If you record cookies, forget_after keeps the memory from growing. Read docs/retention.md first:
# each consent then needs its own time, and you can't add tcf or "us:" after a deletion. With either
# of these, refusals and withdrawals stay.

purposes:
  ad_personalization:
    #channels:
      #eu:
        direct_marketing: true
        profiling_for_marketing: true
        gpc: objection # Global Privacy Control and "do not sell" are objections
        terminal_equipment: true # reads a cookie or a device's id
        bases: [consent]
        expires_after: 13mo # 390 days
        #forget_after: 13mo # deletes old ids
        #tcf: [1, 3, 4] # access to the device, profiles for ads, ads chosen by profiles
        #profiled_ads_online: true # on an online platform, minors get no such ads (Art. 28 DSA)
      #us: # most states allow targeted ads until the person opts out
        #direct_marketing: true
        #profiling_for_marketing: true
        #gpc: objection
        #bases: [legitimate_interest]
        #assessment: Where you filed why your interest outweighs theirs
        #notice_at_collection: true # if people were told, also how to opt out
