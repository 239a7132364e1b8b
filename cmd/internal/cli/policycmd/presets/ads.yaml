# Personalized ads, based on consent. Check with: consentd check ID ad_personalization
# Lines that start with # and no space are optional settings. Uncomment them to use them.

# If you use a TCF CMP, uncomment both tcf lines. Without them, a TC string can deny, but never
# allow. Replace 755 with your own id in the Global Vendor List. To check bidders as well, add
# their registrations: see consentd policy vendors --help
#tcf: {vendor: 755, consent: [1, 3, 4]}

# For US visitors, uncomment both channels lines, the "eu:" line and the whole "us:" block. This
# renames the permission to ad_personalization/eu and ad_personalization/us. Consents to the old
# name no longer apply, but opt-outs do. A refusal in Europe denies both permissions.
#channels: {eu: web, us: web}

# If you record cookie ids, forget_after limits memory growth. Read docs/retention.md first: you
# can't add tcf or "us:" once ids have been deleted. If you use tcf or "us:", ids with a refusal or
# withdrawal are never deleted.

purposes:
  ad_personalization:
    #channels:
      #eu:
        direct_marketing: true
        profiling_for_marketing: true
        gpc: objection # treat Global Privacy Control and "do not sell" as objections
        terminal_equipment: true # reads a cookie or device id
        bases: [consent]
        expires_after: 13mo # 390 days
        #forget_after: 13mo # deletes expired ids
        #tcf: [1, 3, 4] # device access, creating ad profiles, using them to select ads
        #profiled_ads_online: true # for online platforms: no profile-based ads for minors (Art. 28 DSA)
      #us: # most states allow targeted ads until the person opts out
        #direct_marketing: true
        #profiling_for_marketing: true
        #gpc: objection
        #bases: [consent, legitimate_interest] # with consent, people can opt in again
        #assessment: Where your legitimate interest assessment is filed
        #notice_at_collection: true # if people were informed, including how to opt out
