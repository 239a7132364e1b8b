# A newsletter with double opt-in. Check with: consentd check ID newsletter/email
purposes:
  newsletter:
    direct_marketing: true
    bases: [consent]
    double_opt_in: true
    channels: {email: }
