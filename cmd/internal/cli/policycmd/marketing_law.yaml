# Each country's rules for advertising without consent, and its age of consent.
# "consentd policy template" prints these lines verbatim, so this is the file for a lawyer to review.
#
# Each block is one country, in the format of marketing_without_consent in docs/policy-keys.md. The comment above a line says
# how it was verified. A line requires consent if no source was checked, or if a register must be consulted first.
# Countries that have only a "law" get the lines of the first block.

LAW:
  # Other sources name this law. What it allows wasn't checked, so this line requires consent.
  email: {source: "LAW"}
  # As for email: the law wasn't checked, so this line requires consent.
  sms: {source: "LAW"}
  # The law on calls wasn't checked, so this line requires consent.
  phone: {source: "no law checked, so consent is needed"}
  # The law on letters wasn't checked, so this line requires consent.
  post: {source: "no law checked, so consent is needed"}

DE: # Germany
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  # Checked against the law on 18 December 2026.
  email: {consumers: existing_customer, businesses: existing_customer, source: "Sec. 7(3) UWG"}
  # Checked against the law on 18 December 2026. It speaks of "electronic mail", and a court is said to count texts
  # as that (OLG Nürnberg, 3 U 724/18): existing_customer might do.
  sms: {source: "Sec. 7(2) no. 2 UWG"}
  # Checked against the law on 18 December 2026.
  phone: {businesses: presumed_consent, source: "Sec. 7(2) no. 1 UWG"}
  # According to law firms, not checked against the law. Letters are allowed, unless it is plain that the person
  # doesn't want them.
  post: {consumers: legitimate_interest, businesses: legitimate_interest,
    source: "Sec. 7(1) UWG, Art. 6(1)(f) GDPR"}

AT: # Austria
  age_of_consent: 14 # according to lists of law firms, not checked against the law
  # Checked against the law on 18 December 2026. Customers may get email, unless the address is on the ECG list of
  # the authority RTR. That list must be consulted first, so this line requires consent.
  email: {source: "Sec. 174 TKG 2021"}
  # Checked against the law on 18 December 2026. As for email, the ECG list must be consulted first.
  sms: {source: "Sec. 174 TKG 2021"}
  # Checked against the law on 18 December 2026.
  phone: {source: "Sec. 174 TKG 2021"}
  # According to the chamber of commerce (WKO), not checked against the law. Letters are allowed. The Robinson list
  # binds publishers of addresses and direct marketers, not a shop that writes by itself.
  post: {consumers: legitimate_interest, businesses: legitimate_interest,
    source: "Art. 6(1)(f) GDPR, Sec. 151 GewO"}

FR: # France
  age_of_consent: 15 # according to lists of law firms, not checked against the law
  # Checked against the law on 18 December 2026; for businesses, based on the authority's guidance (CNIL). Write to
  # a person's address at work only about offers that concern this work.
  email: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "Art. L34-5 CPCE"}
  # Checked against the law on 18 December 2026.
  sms: {consumers: existing_customer, businesses: existing_customer, source: "Art. L34-5 CPCE"}
  # Checked against the law on 18 December 2026. Calls about an existing contract need no consent either, but
  # consentd can't tell them apart. For energy renovation and home adaptation, not even consent allows calls or
  # messages.
  phone: {businesses: legitimate_interest, source: "Art. L223-1 Code de la consommation"}
  # According to the authority's guidance (CNIL, 6 December 2019), not checked against the law. Letters are allowed to
  # people who were told of them when they gave their address, and could object.
  post: {consumers: legitimate_interest, businesses: legitimate_interest,
    source: "Art. 6(1)(f) GDPR"}

IT: # Italy
  age_of_consent: 14 # according to lists of law firms, not checked against the law
  # Checked against the law on 18 December 2026. The rule for businesses isn't known, so they need consent.
  email: {consumers: existing_customer, source: "Art. 130 Codice privacy"}
  # Checked against the law on 18 December 2026.
  sms: {source: "Art. 130 Codice privacy"}
  # According to law firms, not checked against the law. Consult the Registro pubblico delle opposizioni before each
  # campaign as well: an entry there cancels older consents.
  phone: {source: "Art. 130 Codice privacy, DPR 26/2022"}
  # According to law firms, not checked against the law. Letters are allowed, unless the address is in the Registro
  # pubblico delle opposizioni. It must be consulted first, so this line requires consent.
  post: {source: "Art. 130 Codice privacy, DPR 26/2022"}

ES: # Spain
  age_of_consent: 14 # checked against the law on 18 December 2026; a bill for 16 isn't known to be in force
  # Checked against the law on 18 December 2026; for businesses, based on quotations. Customers may get email,
  # unless they are on an exclusion list (Robinson). It must be consulted first, so this line requires consent.
  email: {source: "Art. 21 LSSI, Art. 23 LOPDGDD"}
  # Checked against the law on 18 December 2026; for businesses, based on quotations. As for email, the exclusion
  # lists must be consulted first.
  sms: {source: "Art. 21 LSSI, Art. 23 LOPDGDD"}
  # According to the authority's guidance (AEPD), not checked against the law. The exclusion lists must be consulted
  # first, so this line requires consent. A consumer's consent to calls ends after two years.
  phone: {source: "Art. 66 LGTel, Art. 23 LOPDGDD"}
  # Checked against the law on 18 December 2026. Letters are allowed, unless the person is on an exclusion list. It
  # must be consulted first, so this line requires consent.
  post: {source: "Art. 23 LOPDGDD"}

NL: # Netherlands
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  # Based on quotations of the law, not checked against the original.
  email: {consumers: existing_customer, businesses: existing_customer,
    source: "Art. 11.7 Telecommunicatiewet"}
  # Based on quotations of the law, not checked against the original.
  sms: {consumers: existing_customer, businesses: existing_customer,
    source: "Art. 11.7 Telecommunicatiewet"}
  # According to law firms, not checked against the law.
  phone: {businesses: legitimate_interest, source: "Art. 11.7 Telecommunicatiewet"}
  # According to the authority's guidance (AP), not checked against the law. Non-customers may not get letters if
  # the address is in the register Postfilter, and the advertising code requires consulting it first, so this line
  # requires consent.
  post: {source: "Art. 6(1)(f) GDPR, Code Postfilter 2021"}

BE: # Belgium
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  # Based on quotations of the law, not checked against the original.
  email: {consumers: existing_customer, businesses: existing_customer,
    source: "Art. XII.13 CDE, royal decree of 4 April 2003"}
  # Based on quotations of the law, not checked against the original.
  sms: {consumers: existing_customer, businesses: existing_customer,
    source: "Art. XII.13 CDE, royal decree of 4 April 2003"}
  # According to the register's guidance, not checked against the law. Calls are allowed, unless the number is in
  # the register Do Not Call Me. It must be consulted first, so this line requires consent.
  phone: {source: "Art. VI.111 to VI.114 CDE"}
  # According to law firms, not checked against the law. Letters are allowed until somebody objects. Whether the
  # Robinson list must be consulted first wasn't checked, so this line requires consent.
  post: {source: "Art. VI.110 CDE"}

PL: # Poland
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  # Checked against the law on 18 December 2026. It has no exception for customers.
  email: {source: "Art. 398 PKE"}
  # Checked against the law on 18 December 2026.
  sms: {source: "Art. 398 PKE"}
  # Checked against the law on 18 December 2026.
  phone: {source: "Art. 398 PKE"}
  # The law on letters wasn't checked, so this line requires consent.
  post: {source: "no law checked, so consent is needed"}

IE: # Ireland
  age_of_consent: 16 # checked against the law on 18 December 2026
  # Based on quotations of the law, not checked against the original. Customers may get email for 12 months after
  # the last sale. Emails to businesses have to concern their business alone.
  email: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "S.I. 336/2011 reg. 13"}
  # Based on quotations of the law, not checked against the original. Customers may get texts for 12 months after
  # the last sale. Texts to businesses have to concern their business alone.
  sms: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "S.I. 336/2011 reg. 13"}
  # Based on quotations of the law, not checked against the original. Mobile numbers need consent. Landlines have a
  # register instead, and consentd can't tell them apart.
  phone: {source: "S.I. 336/2011 reg. 13"}
  # According to the authority's guidance (DPC), not checked against the law. Advertising needs consent, and at
  # least a way to refuse it. Which of them applies to letters wasn't checked, so this line requires consent.
  post: {source: "Art. 21 GDPR, Sec. 58 Data Protection Act 2018"}

SE: # Sweden
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  # According to law firms, not checked against the law.
  email: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "Sec. 19 Marknadsföringslagen"}
  # According to law firms, not checked against the law.
  sms: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "Sec. 19 Marknadsföringslagen"}
  # According to the register's guidance, not checked against the law. Consumers may be called, unless the number is
  # in the register NIX. It must be consulted first, so this line requires their consent.
  phone: {businesses: legitimate_interest, source: "Sec. 21 Marknadsföringslagen"}
  # According to the register's board (NIX-nämnden), not checked against the law. Consumers may get letters, unless
  # the address is in the register NIX adresserat. It must be consulted first, so this line requires their consent.
  post: {businesses: legitimate_interest, source: "Sec. 21 Marknadsföringslagen"}

DK: # Denmark
  age_of_consent: 15 # according to the news, not checked against the law
  # According to the Consumer Ombudsman's guidance, not checked against the law.
  email: {consumers: existing_customer, businesses: existing_customer,
    source: "Sec. 10 Markedsføringsloven"}
  # According to the Consumer Ombudsman's guidance, not checked against the law.
  sms: {consumers: existing_customer, businesses: existing_customer,
    source: "Sec. 10 Markedsføringsloven"}
  # According to law firms, not checked against the law.
  phone: {businesses: legitimate_interest, source: "Sec. 10 Markedsføringsloven"}
  # According to law firms, not checked against the law. Letters are allowed, unless the person is on the Robinson
  # list. It must be consulted first, so this line requires consent.
  post: {source: "Sec. 10 Markedsføringsloven"}

GB: # United Kingdom
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  # Based on quotations of the law, not checked against the original.
  email: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "PECR reg. 22"}
  # Based on quotations of the law, not checked against the original.
  sms: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest],
    source: "PECR reg. 22"}
  # Based on quotations of the law, not checked against the original. Calls are allowed, unless the number is in the
  # registers TPS or CTPS. They must be consulted first, so this line requires consent.
  phone: {source: "PECR reg. 21"}
  # According to the authority's guidance (ICO), not checked against the law. Letters need no consent. The
  # advertising code requires consulting the Mailing Preference Service.
  post: {consumers: legitimate_interest, businesses: legitimate_interest,
    source: "Art. 6(1)(f) UK GDPR"}

CH: # Switzerland
  age_of_consent: 16 # Switzerland has no such rule, so this is the GDPR's
  # Based on quotations of the law, not checked against the original.
  email: {consumers: existing_customer, businesses: existing_customer, source: "Art. 3(1)(o) UWG (CH)"}
  # Based on quotations of the law, not checked against the original.
  sms: {consumers: existing_customer, businesses: existing_customer, source: "Art. 3(1)(o) UWG (CH)"}
  # Based on quotations of the law, not checked against the original. Calls are allowed, unless the directory has a
  # star at the number or doesn't list it. The directory must be consulted first, so this line requires consent.
  phone: {source: "Art. 3(1)(u) UWG (CH)"}
  # Checked against the law on 18 December 2026.
  post: {consumers: legitimate_interest, businesses: legitimate_interest, source: "Art. 30 DSG (CH)"}

BG: # Bulgaria
  age_of_consent: 14 # according to lists of law firms, not checked against the law
  law: Art. 261 Electronic Communications Act (BG)

HR: # Croatia
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  law: Art. 50 ZEK (HR)

CY: # Cyprus
  age_of_consent: 14 # according to lists of law firms, not checked against the law
  law: Sec. 106 Law 112(I)/2004 (CY)

CZ: # Czechia
  age_of_consent: 15 # according to lists of law firms, not checked against the law
  law: Sec. 7 Act 480/2004 (CZ)

EE: # Estonia
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  law: Sec. 103¹ Electronic Communications Act (EE)

FI: # Finland
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  law: Sec. 200 Act 917/2014 (FI)

GR: # Greece
  age_of_consent: 15 # according to lists of law firms, not checked against the law
  law: Art. 11 Law 3471/2006 (GR)

HU: # Hungary
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  # According to the authority's guidance (NMHH), not checked against the law. It has no exception for customers.
  email: {source: "Sec. 6(1) Act XLVIII of 2008 (HU)"}
  # According to law firms, not checked against the law. As for email, there is no exception for customers.
  sms: {source: "Sec. 6(1) Act XLVIII of 2008 (HU)"}
  # The law on calls wasn't checked, so this line requires consent.
  phone: {source: "no law checked, so consent is needed"}
  # According to law firms, not checked against the law. There is an exception for letters, but its conditions
  # weren't checked, so this line requires consent.
  post: {source: "Sec. 6(4) Act XLVIII of 2008 (HU)"}

LV: # Latvia
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  law: Sec. 9 Law on Information Society Services (LV)

LT: # Lithuania
  age_of_consent: 14 # according to lists of law firms, not checked against the law
  law: Art. 81 Law on Electronic Communications (LT)

LU: # Luxembourg
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  law: Art. 11 Act of 30 May 2005 (LU)

MT: # Malta
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  law: Reg. 9 S.L. 586.01 (MT)

PT: # Portugal
  age_of_consent: 13 # according to lists of law firms, not checked against the law
  law: Art. 13-A Law 41/2004 (PT)

RO: # Romania
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  law: Art. 12 Law 506/2004 (RO)

SK: # Slovakia
  age_of_consent: 16 # according to lists of law firms, not checked against the law
  law: Sec. 116 Act 452/2021 (SK)

SI: # Slovenia
  age_of_consent: 15 # according to the news, not checked against the law
  law: Art. 226 ZEKom-2 (SI)

NO: # Norway
  age_of_consent: 13 # according to the news, not checked against the law; a bill for 15 isn't known to be in force
  # According to the Consumer Authority's guidance, not checked against the law. There is an exception for
  # customers, but its conditions weren't checked, so this line requires consent.
  email: {source: "Sec. 15 Markedsføringsloven (NO)"}
  # As for email: the exception wasn't checked, so this line requires consent.
  sms: {source: "Sec. 15 Markedsføringsloven (NO)"}
  # According to the register's guidance, not checked against the law. Calls are allowed, unless the number is in
  # the Reservasjonsregisteret. It must be consulted first, so this line requires consent.
  phone: {source: "Sec. 12 and 13 Markedsføringsloven (NO)"}
  # According to the register's guidance, not checked against the law. As for calls, the register must be consulted
  # first, so this line requires consent.
  post: {source: "Sec. 12 and 13 Markedsføringsloven (NO)"}

IS: # Iceland
  age_of_consent: 13 # according to the authority's guidance (Persónuvernd), not checked against the law
  law: Art. 94 Act 70/2022 (IS)

LI: # Liechtenstein
  age_of_consent: 16 # according to the authority's guidance (Datenschutzstelle), not checked against the law
  law: Art. 50 KomG (LI)
