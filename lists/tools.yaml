# Export formats of mailing tools, where they differ from the generic column rules. Names are
# folded: lowercase, without accents, spaces or punctuation, and with a, o, u for ä, ö, ü and ae, oe, ue.
#
#   headers              sets of column names. A header that contains a whole set identifies the tool
#   address              the tool's own column for e-mail addresses, if there are several
#   columns              the role of each column
#   others               unrelated columns; * is a wildcard
#   statuses             status values with a tool-specific meaning
#   entry                columns with the year, month, day, hour, minute and second of the entry
#   month_first          05/06/2024 is 6 May
#   utc                  times without a zone are in UTC
#   has_customers        the tool also stores customers without a subscription
#   changes_with_status  a status change updates the last-modified time
#   is_address_book      consent data can appear only in notes and groups
#
# testdata/exports.txt has an export of each tool with all of its columns.

- name: Mailchimp
  headers: [optintime confirmtime, unsubtime lastchanged, cleantime lastchanged, unsubtime
    cleantime]
  columns: {optintime: consent}
  others: memberrating optinip confirmip region unsubcampaigntitle unsubcampaignid unsubreasonother
    cleancampaigntitle cleancampaignid
  utc: true
  changes_with_status: true
- name: MailPoet
  headers: [subscriptiontime confirmationtime globalstatus, subscriptiontime globalstatus
    liststatus]
  address: email
  columns: {globalstatus: status, liststatus: status, subscriptiontime: consent}
  statuses: {inactive: subscribed} # no mail was opened recently
- name: MailerLite
  headers: [subscribedat optedinat, subscribedat optinip]
  columns: {optedinat: double opt-in}
  others: sent
- name: rapidmail
  headers: [created activated status, createdip activatedip]
  address: email
  columns: {activated: confirmation, created: entry, deleted: opt-out}
  others: mailtype
- name: CleverReach
  headers: [activated registered deactivated, aktiviert registriert deaktiviert]
  columns: {activated: double opt-in, aktiviert: double opt-in, deactivated: opt-out, deaktiviert:
    opt-out, registered: entry, registriert: entry}
  others: imported points stars quality
- name: Klaviyo
  headers: [klaviyoid, emailmarketingconsent emailmarketingconsenttimestamp]
  address: email
  others: historic* predicted* churnriskprediction expecteddateofnextorder
  utc: true
- name: HubSpot
  headers: [recordid unsubscribedfromallemail, recordid marketingcontactstatus, contactid
    unsubscribedfromallemail]
  address: email
  columns: {firstconversiondate: entry, legalbasisforprocessingcontactsdata: status,
    marketingemailconfirmationstatus: double opt-in}
  others: createdate leadstatus firstconversion marketingcontactstatus lifecyclestage became*
    originalsource* ownerassigneddate marketingemailsdelivered marketingemailsopened
    marketingemailsclicked marketingemailsbounced favoritecontenttopics lastmarketingemail*
  statuses: {confirmationemailsent: pending, freelygivenconsentfromcontact: subscribed,
    legitimateinterestexistingcustomer: none, legitimateinterestother: none,
    legitimateinterestprospectlead: none, nonmarketingcontact: none, notapplicable: none,
    performanceofacontract: none}
  has_customers: true
- name: Brevo
  headers: [email addedtime modifiedtime]
  address: email
  columns: {emailmarketing: status}
  changes_with_status: true
- name: listmonk
  headers: [uuid email attributes status]
  address: email
  # The unsubscribe link leaves updated_at unchanged, so that column doesn't date an opt-out.
  others: attributes
  utc: true
- name: phpList
  headers: [isthissubscriberconfirmed, isthissubscriberblacklisted]
  columns: {entered: entry, isthissubscriberblacklisted: opt-out, isthissubscriberconfirmed: double
    opt-in}
  # Mail that bounced once is still sent.
  others: sendthissubscriberhtmlemails numberofbounces didthissubscribermanuallyconfirm uniqueid
    subscribepage rssfrequency additionaldata foreignkey listmembership isthisaccountdisabled
- name: The Newsletter Plugin
  headers: [token profile1 list1 feedbymail]
  others: feedbymail followup token list* profile*
  statuses: {b: bounced, c: confirmed, p: complained, s: pending, u: unsubscribed}
- name: Shopify
  headers: [acceptsemailmarketing, acceptsmarketing taxexempt]
  address: email
  has_customers: true
- name: Zoho CRM
  headers: [emailoptout secondaryemail, emailoptout unsubscribedmode]
  address: email
  others: unsubscribedmode vendorname reportingto locked
  has_customers: true
- name: Salesforce
  headers: [hasoptedoutofemail, emailoptout accountname, emailoptout emailbounceddate, emailoptout
    leadsource]
  address: email
  others: rating industry
  has_customers: true
- name: Dynamics 365
  headers: [donotmodifycontact, donotmodifylead, donotallowbulkemails]
  address: email
  columns: {donotallowbulkemails: opt-out}
  # "Mail" means postal mail.
  others: status statusreason donotmodifycontact donotmodifylead donotmodifymodifiedon
    donotmodifyrowchecksum donotallowmails donotallowbulkmails preferredmethodofcontact
  statuses: {allow: none, donotallow: unsubscribed}
  has_customers: true
- name: Odoo
  headers: [subscriptionlistoptout]
  columns: {subscriptionlistoptout: opt-out}
  others: subscriptionlistmailinglist subscriptionlistsubscriptiondate numberofoptouts
  has_customers: true
- name: CiviCRM
  headers: [donotemail donotmail, donotemail nobulkemailsuseroptout]
  columns: {nobulkemailsuseroptout: opt-out}
  others: donotmail donottrade contacttype currentemployer preferred*
  has_customers: true
- name: MailUp
  headers: [optoutdate optouttype]
  address: email
  columns: {optouttype: opt-out, subscriptiondate: consent}
  others: optoutnl
  statuses: {16: complained, 8: bounced}
- name: Mailjet
  headers: [isexcludedfromcampaigns]
  columns: {isexcludedfromcampaigns: opt-out}
  others: exclusion*
- name: GetResponse
  headers: [addedon removedon]
  columns: {removalreason: opt-out, removedon: opt-out}
- name: AWeber
  headers: [signuptime stoptime, dateadded stoptime]
  columns: {dateadded: consent, signuptime: consent, stopstatus: opt-out, stoptime: opt-out}
  month_first: true
- name: Pipedrive
  headers: [personmarketingstatus]
  columns: {persondoubleoptin: double opt-in, personmarketingstatus: status, personpersoncreated:
    entry}
  others: personlabels personorganization personfunction personseniority* personemailmessages*
    personlast* personnext* person*deals person*activities personactivities* personvisibleto
    personupdatetime personprofilepicture personjobtitle personid
  has_customers: true
- name: Sendy
  headers: [name email lastactivity status]
  columns: {joined: consent, signedupfrom: source}
  # GDPR is "Yes" for anyone who was shown the checkbox.
  others: lastactivity addedvia gdpr ipaddress
- name: Braze
  headers: [unsubscribedfromemailsat optedintoemailsat]
  address: email
  columns: {optedintomailsat: consent}
  others: useraliases brazeid sessions devices apps *campaign randombucket
- name: Marketo
  headers: [unsubscribed marketingsuspended]
  others: personstatus emailinvalidcause acquisitionprogram
  has_customers: true
- name: Pardot
  headers: [prospectid optedout]
  others: campaign score grade prospectid assigneduser mailable
  has_customers: true
- name: Eventbrite
  headers: [tickettype attendeestatus]
  others: attendeestatus tickettype quantity attendee event* ticket* order* buyer*name guestlist
  has_customers: true
- name: Outlook
  headers: [emaildisplayname emailtype]
  others: emailtype emaildisplayname email2type email2displayname email3type email3displayname
    sensitivity priority private internetfreebusy mileage hobby keywords location officelocation
    organizationalidnumber pobox webpage
  has_customers: true
  is_address_book: true
- name: Google Contacts
  headers: [email1value]
  address: email1value
  others: labels email1label email2label email3label phone1label phone2label fileas organization*
    address1* website1label relation* event*
  has_customers: true
  is_address_book: true
- name: Substack
  headers: [activesubscription emaildisabled]
  address: email
  others: activesubscription expiry stripecustomerid type plan digestenabled emailsreceived
    emailsopened
- name: Ghost
  headers: [subscribedtoemails complimentaryplan, subscribedtoemails stripecustomerid]
  address: email
  columns: {deletedat: opt-out}
  others: complimentaryplan stripecustomerid tiers
  utc: true
- name: beehiiv
  headers: [email subscriptiontier status, email status utmsource createdat, status tier
    stripecustomerid]
  others: subscriptiontier tier utmsource utmmedium utmcampaign utmchannel referringsite
    stripecustomerid subscriptionpremiumtiernames
  statuses: {inactive: unsubscribed}
- name: Campaign Monitor
  headers: [datesubscribed consenttotrack]
  address: emailaddress
  others: consenttotrack readsemailwith
- name: Constant Contact
  headers: [emailpermissionstatus, confirmedoptoutdate]
  address: emailaddress
  columns: {emailpermissionstatus: status}
  others: emailupdatesource
- name: OXID
  headers: [oxemail oxdboptin, oxemail oxunsubscribed]
  address: oxemail
  columns: {oxdboptin: status, oxemailfailed: bounce, oxsubscribed: time of the status,
    oxunsubscribed: opt-out}
  others: oxid oxfname oxlname oxsal oxuserid oxshopid oxtimestamp
  statuses: {0: none, 1: subscribed, 2: pending}
  has_customers: true
- name: Magento
  headers: [changestatusat, storeview status email]
  address: email
  others: type store storeview
- name: Google Groups
  headers: [emailpreference postingpermissions]
  columns: {emailpreference: status, emailstatus: status, groupstatus: status}
  others: nickname postingpermissions join*
  statuses: {abridged: subscribed, digest: subscribed, email: subscribed, invited: none, manager:
    subscribed, member: subscribed, notallowed: none, owner: subscribed}
  entry: joinyear joinmonth joinday joinhour joinminute joinsecond
- name: Buttondown
  headers: [subscribertype subscriptiondate unsubscriptiondate]
  address: email
  columns: {subscribertype: status}
  statuses: {gifted: subscribed, unactivated: pending}
- name: EmailOctopus
  headers: [emailaddress firstname lastname status createdat tags]
- name: Kit
  headers: [firstname email status createdat tags, firstname emailaddress state createdat]
  columns: {state: status}
  others: location id referrer
  statuses: {inactive: pending} # never confirmed
- name: Square
  headers: [squarecustomerid emailsubscriptionstatus]
  columns: {emailsubscriptionstatus: status}
  others: firstvisit lifetimespend instantprofile referenceid squarecustomerid
  has_customers: true
- name: Squarespace
  headers: [shippingname acceptsmarketing]
  address: email
  has_customers: true
- name: Glofox
  headers: [optedtoreceivemarketing studiowaiver]
  columns: {optedtoreceivemarketing: consent}
  others: leadstatus membership* credits* studiowaiver
  has_customers: true
- name: GymSales
  headers: [emailoptedout whatsappoptedout]
  others: status salesperson contactmethod trial* saleat externalid zippostal stateprov
  has_customers: true
- name: NationBuilder
  headers: [nationbuilderid]
  address: email1
  columns: {donotcontact: objection, email1isbad: bounce, emailoptin: consent}
  others: email2isbad ismobilebad federaldonotcall isvolunteer isdonor supportlevel nationbuilderid
  has_customers: true
- name: EveryAction
  headers: [vanid]
  address: emailaddress
  columns: {emailsubscriptionstatus: status}
  others: emailtype phonetype activistcode originsourcecode vanid
  statuses: {notsubscribed: none}
  has_customers: true
- name: Groundhogg
  headers: [optinstatus]
  address: email
  columns: {marketingconsentdate: consent, optinstatus: status}
  others: userid ownerid gdprconsent* termsagreement* marketingconsent
  statuses: {1: pending, 2: confirmed, 3: unsubscribed, 4: confirmed, 5: confirmed, 6: bounced, 7:
    complained, 8: complained}
