# A policy for {{range $i, $_ := .Countries}}{{if $i}}, {{end}}{{.Name}}{{end}}. Review it, and adapt it to your business. This is not legal advice.
#
#   consentd policy validate policy.yaml
#   consentd policy apply policy.yaml
#
# Lines that start with # and no space need input from you. Complete them before you uncomment them.

# Below this age, a consent needs a guardian's authorization (Art. 8 GDPR).
age_of_consent:
  default: 16 # for all other countries, and for people without a recorded one
  by_country:
{{- range .Countries}}
    {{.Code}}: {{.Age}}
{{- end}}

# The bases that allow advertising without consent, by the person's recorded country.
# Anything not listed needs consent, including faxes, automated calls, messengers and push notifications.
# "businesses" means companies. Record sole traders as consumers, as many of these laws treat them that way.
marketing_without_consent:
{{- if .Default}}
  default: {{.Default}} # for people without a recorded country
{{- else}}
  # People without a recorded country need consent. If you know where they live, set a default:
  #default: {{(index .Countries 0).Code}}
{{- end}}
  by_country:
{{- range .Countries}}
    {{.Code}}: # {{.Name}}
{{.Lines}}
{{- end}}

purposes:
  newsletter:
    title: {en: Newsletter, de: Newsletter} # for letters and the console
    description: Our own offers
    direct_marketing: true
    channels:
{{- range .Channels}}
      {{.Kind}}:
        bases:
          - consent
{{- if .Has "existing_customer"}}
          - existing_customer
{{- end}}
{{- if .Has "presumed_consent"}}
          #- presumed_consent
{{- end}}
{{- if .Has "legitimate_interest"}}
          #- legitimate_interest
{{- end}}
{{- if eq .Kind "email"}}
        double_opt_in: true # German courts expect it as proof, and elsewhere it is good practice
{{- end}}
{{- if .Has "existing_customer"}}
        customer_for: 1y # since the last sale: one year under Irish law, three according to the French authority
{{- end}}
{{- if .Has "presumed_consent"}}
        #presumed_consent_grounds: Why businesses would agree to these calls
{{- end}}
{{- if .Has "legitimate_interest"}}
        #assessment: Where your legitimate interest assessment is filed
        #notice_at_collection: true # if people were informed, including how to object
{{- end}}
{{- end}}

  order_messages:
    title: {en: Order messages, de: Nachrichten zu Bestellungen}
    description: Confirmations and delivery dates, without a line of advertising
    direct_marketing: false
    bases: [contract]
    necessary_for_contract: true
    channels: {email: , sms: }

  statistics:
    title: {en: Statistics, de: Statistik}
    description: Counts visits with cookies
    direct_marketing: false
    terminal_equipment: true
    bases: [consent]
    expires_after: 1y
    channels: {web: }
