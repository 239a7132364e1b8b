purposes: # what you use a person's data for
  recommendations: # personalized suggestions
    bases: [consent] # allowed only with the person's consent
    channels: # where you show them
      web: # the permission recommendations/web
    profiling_for_marketing: true # an objection to marketing or profiling stops them
    gpc: objection # Global Privacy Control stops them too
    terminal_equipment: true # uses a cookie or device id
    expires_after: 13mo # a consent lasts 390 days, because a month counts as 30
  statistics: # no channels, so this is the permission
    bases: [consent] # needs its own consent
    direct_marketing: false # not advertising
    terminal_equipment: true # uses a cookie or device id
    expires_after: 13mo # ask again after 390 days
