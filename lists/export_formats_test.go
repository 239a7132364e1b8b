package lists

import (
	"errors"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// exportOptions are the options for reading an export from any third-party tool.
var exportOptions = Options{
	Format: Auto, Permission: "newsletter/email", NoticeVersion: 3, Now: now,
	Method: consentv1.Method_METHOD_WEB_FORM, Source: "footer", Proof: "forms/footer",
}

// outcome summarizes a row as "agreed", "confirmed", "asked", "no", "bounced", "objected",
// "nothing", or the reason why the row was rejected.
func outcome(row Row) string {
	var found []string
	for _, event := range row.Events {
		switch event.GetKind() {
		case consentv1.EventKind_EVENT_KIND_GRANTED:
			found = append(found, "agreed")
		case consentv1.EventKind_EVENT_KIND_CONFIRMED:
			found[len(found)-1] = "confirmed"
		case consentv1.EventKind_EVENT_KIND_REQUESTED:
			found = append(found, "asked")
		case consentv1.EventKind_EVENT_KIND_UNDELIVERABLE:
			found = append(found, "bounced")
		case consentv1.EventKind_EVENT_KIND_OBJECTED:
			found[len(found)-1] = "objected"
		default:
			found = append(found, strings.TrimSuffix("no:"+row.OtherChannel(event), ":"))
		}
	}
	var why *RowError
	if errors.As(errors.Join(row.Err, row.LeftOut), &why) {
		found = append(found, why.Reason())
	}
	if len(found) == 0 {
		return "nothing"
	}
	return strings.Join(found, "+")
}

// TestTools reads an export from each supported tool, covering all of the tool's statuses.
func TestTools(t *testing.T) {
	tests := []struct {
		name, format, header string
		rows                 []string // rows alternate with their outcomes
	}{
		{"OXID", "OXID", "OXID,OXFNAME,OXEMAIL,OXDBOPTIN,OXEMAILFAILED,OXSUBSCRIBED,OXUNSUBSCRIBED",
			[]string{
				"x1,A,a@example.org,1,0,2024-02-03 10:11:12,0000-00-00 00:00:00", "agreed",
				"x2,B,b@example.org,0,0,2024-02-03 10:11:12,2025-02-03 10:11:12", "no",
				"x3,C,c@example.org,2,0,2024-02-03 10:11:12,0000-00-00 00:00:00", "asked",
				"x4,D,d@example.org,0,0,0000-00-00 00:00:00,0000-00-00 00:00:00", "nothing",
			}},
		{"ActiveCampaign", "CSV", "Contact ID,Email,First Name,Phone,Date Created,Status,IP",
			[]string{
				"1,a@example.org,A,,2024-02-03 10:11:12,Active,192.0.2.1", "agreed",
				"2,b@example.org,B,,2024-02-03 10:11:12,Unsubscribed,192.0.2.1", "no",
				"3,c@example.org,C,,2024-02-03 10:11:12,Bounced,", "bounced",
				"4,d@example.org,D,,2024-02-03 10:11:12,Unconfirmed,", "asked",
				"5,e@example.org,E,,2024-02-03 10:11:12,,", "nothing",
			}},
		{"GetResponse, who left", "GetResponse", "email;name;Added on;Removed on;Removal reason", []string{
			"a@example.org;A;2023-01-02 03:04:05;2024-01-02 03:04:05;unsubscribed", "no",
			"b@example.org;B;2023-01-02 03:04:05;2024-01-02 03:04:05;bounced", "no+bounced",
			"c@example.org;C;2023-01-02 03:04:05;2024-01-02 03:04:05;complaint", "objected",
		}},
		{"CleverReach", "CleverReach", "email,registered,activated,deactivated,source,bounced",
			[]string{
				"a@example.org,2024-01-02 03:04:05,2024-01-02 03:14:05,0,Formular,0", "confirmed",
				"b@example.org,2024-01-02 03:04:05,0,0,Formular,0", "nothing",
				"c@example.org,2024-01-02 03:04:05,2024-01-02 03:14:05,2025-01-02 03:14:05," +
					"Formular,0",
				"no",
				"d@example.org,2024-01-02 03:04:05,2024-01-02 03:14:05,0,Formular,1", "bounced",
			}},
		{"Campaign Monitor", "Campaign Monitor", "Email Address,Name,State,Date Subscribed,Consent to Track",
			[]string{
				"a@example.org,A,Active,2024-01-02 03:04:05,Yes", "agreed",
				"b@example.org,B,Unsubscribed,2024-01-02 03:04:05,No", "no",
				"c@example.org,C,Unconfirmed,2024-01-02 03:04:05,Unchanged", "asked",
				"d@example.org,D,Bounced,2024-01-02 03:04:05,", "bounced",
				"e@example.org,E,Deleted,2024-01-02 03:04:05,", "no",
			}},
		{"Sendinblue", "Brevo", "EMAIL;NACHNAME;DOUBLE_OPT-IN;BLACKLISTED;ADDED_TIME;MODIFIED_TIME",
			[]string{
				"a@example.org;A;Yes;0;2024-01-02 03:04:05;2024-01-02 03:04:05", "confirmed",
				"b@example.org;B;Yes;1;2024-01-02 03:04:05;2025-01-02 03:04:05", "no",
				"c@example.org;C;;0;2024-01-02 03:04:05;2024-01-02 03:04:05", "nothing",
			}},
		{"Constant Contact", "Constant Contact", "Email address,First name,Email status," +
			"Email permission status,Email Opt-in Date,Email Opt-out Date,Email update source," +
			"Created At", []string{
			"a@example.org,A,Active,Express,2024-01-02 03:04:05,,x,2023-01-02 03:04:05", "agreed",
			"b@example.org,B,Active,Not set,,,x,2023-01-02 03:04:05", "nothing",
			"c@example.org,C,Unsubscribed,Express,2024-01-02 03:04:05,2025-01-02 03:04:05,x," +
				"2023-01-02 03:04:05", "no",
			"d@example.org,D,Active,Pending confirmation,2024-01-02 03:04:05,,x," +
				"2023-01-02 03:04:05", "asked",
		}},
		{"Omnisend", "CSV", "Email,Phone number,Email status,Email status date,SMS status,Tags",
			[]string{
				"a@example.org,,subscribed,2024-01-02T03:04:05Z,unsubscribed,", "agreed+no:sms",
				"b@example.org,,nonSubscribed,,nonSubscribed,", "nothing",
				"c@example.org,,unsubscribed,2024-01-02T03:04:05Z,subscribed,", "no",
			}},
		{"Zoho CRM", "Zoho CRM", "Record Id,Last Name,Email,Secondary Email,Email Opt Out," +
			"Created Time,Unsubscribed Mode", []string{
			"zcrm_1,A,a@example.org,x@example.org,false,2024-01-02 03:04:05,", "nothing",
			"zcrm_2,B,b@example.org,,true,2024-01-02 03:04:05,Manual", "no",
		}},
		{"Pipedrive", "Pipedrive", "Person - Name,Person - Email - Work,Person - Email - Home," +
			"Person - Marketing status,Person - Double opt-in,Person - Person created", []string{
			"A,a@example.org,,Subscribed,Yes,2024-01-02 03:04:05", "confirmed",
			"B,b@example.org,,Unsubscribed,,2024-01-02 03:04:05", "no",
			"C,c@example.org,,No consent,,2024-01-02 03:04:05", "nothing",
			"D,d@example.org,,Bounced,Yes,2024-01-02 03:04:05", "bounced",
			`E,"e@example.org, ee@example.org",,Subscribed,Yes,2024-01-02 03:04:05`,
			"SEVERAL_SUBJECTS",
			`F,"f@example.org, ff@example.org",,Unsubscribed,,2024-01-02 03:04:05`, "no+no",
		}},
		{"Dynamics 365", "Dynamics 365", "(Do Not Modify) Contact,(Do Not Modify) Modified On," +
			"Full Name,Email,Do not allow Emails,Do not allow Bulk Emails," +
			"Do not allow Phone Calls,Status", []string{
			"1,2024-01-02 03:04:05,A,a@example.org,Allow,Allow,Do Not Allow,Active", "no:phone",
			"2,2024-01-02 03:04:05,B,b@example.org,Do Not Allow,Allow,Allow,Active", "no",
			"3,2024-01-02 03:04:05,C,c@example.org,Allow,Do Not Allow,Allow,Active", "no",
		}},
		{"Magento", "Magento",
			"ID,Email,Type,Customer First Name,Status,Website,Store,Store View,Change Status At",
			[]string{
				"1,a@example.org,Customer,A,Subscribed,Main,Main,Default,2024-01-02 03:04:05",
				"agreed",
				"2,b@example.org,Guest,,Unsubscribed,Main,Main,Default,2024-01-02 03:04:05", "no",
				"3,c@example.org,Guest,,Not Activated,Main,Main,Default,2024-01-02 03:04:05",
				"asked",
			}},
		{"WooCommerce", "CSV",
			"customer_id,billing_email,shipping_method,newsletter_optin,date_registered", []string{
				"1,a@example.org,DHL,yes,2024-01-02 03:04:05", "agreed",
				"2,b@example.org,DHL,no,2024-01-02 03:04:05", "no",
				"3,c@example.org,DHL,,2024-01-02 03:04:05", "nothing",
			}},
		{"Klaviyo", "Klaviyo", "Email,Klaviyo ID,First Name,Email Marketing Consent," +
			"Email Marketing Consent Timestamp,SMS Marketing Consent,Email Suppressions", []string{
			"a@example.org,01A,A,SUBSCRIBED,2024-01-02 03:04:05,UNSUBSCRIBED,[]", "agreed+no:sms",
			"b@example.org,01B,B,UNSUBSCRIBED,2024-01-02 03:04:05,,[]", "no",
			"c@example.org,01C,C,NEVER_SUBSCRIBED,,,[]", "nothing",
			"d@example.org,01D,D,SUBSCRIBED,2024-01-02 03:04:05,,[HARD_BOUNCE]", "bounced",
			"e@example.org,01E,E,SUBSCRIBED,2024-01-02 03:04:05,,[USER_SUPPRESSED]", "no",
		}},
		{"MailerLite", "MailerLite",
			"email,status,subscribed_at,unsubscribed_at,opted_in_at,optin_ip", []string{
				"a@example.org,active,2024-01-02 03:04:05,,2024-01-02 03:14:05,192.0.2.1",
				"confirmed",
				"b@example.org,unsubscribed,2024-01-02 03:04:05,2025-01-02 03:04:05," +
					"2024-01-02 03:14:05,", "no",
				"c@example.org,junk,2024-01-02 03:04:05,,,", "objected",
				"d@example.org,unconfirmed,2024-01-02 03:04:05,,,", "asked",
			}},
		{"phpList", "phpList", "Email\tIs this subscriber confirmed\tIs this subscriber " +
			"blacklisted\tNumber of bounces\tEntered\tLast Modified", []string{
			"a@example.org\t1\t0\t1\t2024-01-02 03:04:05\t2024-01-02 03:04:05", "confirmed",
			"b@example.org\t0\t0\t0\t2024-01-02 03:04:05\t2024-01-02 03:04:05", "nothing",
			"c@example.org\t1\t1\t0\t2024-01-02 03:04:05\t2024-01-02 03:04:05", "no",
		}},
		{"Mautic", "CSV", "id,email,firstname,Do not contact,date_added", []string{
			"1,a@example.org,A,0,2024-01-02 03:04:05", "nothing",
			"2,b@example.org,B,1,2024-01-02 03:04:05", "objected",
		}},
		{"Ghost", "Ghost",
			"id,email,name,subscribed_to_emails,complimentary_plan,created_at,deleted_at", []string{
				"1,a@example.org,A,true,false,2024-01-02T03:04:05.000Z,", "agreed",
				"2,b@example.org,B,false,false,2024-01-02T03:04:05.000Z,", "no",
			}},
		{"Odoo", "Odoo", "Name,Email,Subscription List/Mailing List,Subscription List/Opt Out",
			[]string{"A,a@example.org,Newsletter,False", "nothing", ",,Offers,True", "no"}},
		{"Mailjet", "Mailjet", "Email,Name,IsExcludedFromCampaigns,IsOptInPending,IsSpamComplaining," +
			"CreatedAt,IsUnsubscribed", []string{
			"a@example.org,A,false,false,false,2024-01-02T03:04:05Z,false", "nothing",
			"b@example.org,B,true,false,false,2024-01-02T03:04:05Z,false", "no",
			"c@example.org,C,false,true,false,2024-01-02T03:04:05Z,false", "nothing",
			"d@example.org,D,false,false,true,2024-01-02T03:04:05Z,false", "objected",
			"e@example.org,E,false,false,false,2024-01-02T03:04:05Z,true", "no",
		}},
		{"AWeber", "AWeber", "Email,Name,Signup Time,Stop Time,Stop Status,Signup IP", []string{
			"a@example.org,A,2024-01-02 03:04:05,,,192.0.2.1", "agreed",
			"b@example.org,B,2024-01-02 03:04:05,2025-01-02 03:04:05,unsubscribed,192.0.2.1", "no",
		}},
		{"AWeber, dates added", "AWeber", "Email,Name,Date Added,Stop Time,Stop Status", []string{
			"a@example.org,A,02/11/24  9:05am,,", "agreed",
			"b@example.org,B,02/11/24  9:05am,03/11/24  9:05pm,unsubscribed", "no",
		}},
		{"Google Groups", "Google Groups", "Email address,Group status,Email status,Email preference," +
			"Posting permissions,Join year,Join month,Join day,Join hour,Join minute,Join second", []string{
			"a@example.org,owner,,email,allowed,2023,3,14,9,26,53", "agreed",
			"b@example.org,member,,digest,not allowed,2023,3,14,9,26,53", "agreed",
			"c@example.org,member,,no email,allowed,2023,3,14,9,26,53", "no",
			"d@example.org,member,bouncing,email,allowed,2023,3,14,9,26,53", "bounced",
			"e@example.org,invited,,email,not allowed,2023,3,14,9,26,53", "nothing",
			"f@example.org,banned,,email,not allowed,2023,3,14,9,26,53", "no",
		}},
		{"Kit", "Kit", "first_name,email,status,created_at,tags", []string{
			"A,a@example.org,active,2024-01-02 03:04:05 UTC,vip", "agreed",
			"B,b@example.org,inactive,2024-01-02 03:04:05 UTC,", "asked",
			"C,c@example.org,cancelled,2024-01-02 03:04:05 UTC,", "no",
		}},
		{"Groundhogg", "Groundhogg", "ID,email,user_id,optin_status,date_created,gdpr_consent", []string{
			"1,a@example.org,0,2,2024-01-02 03:04:05,yes", "confirmed",
			"2,b@example.org,0,3,2024-01-02 03:04:05,yes", "no",
			"3,c@example.org,0,1,2024-01-02 03:04:05,", "asked",
			"4,d@example.org,0,6,2024-01-02 03:04:05,yes", "bounced",
		}},
		{"NationBuilder", "NationBuilder", "nationbuilder_id,email1,email1_is_bad,email_opt_in," +
			"do_not_call,do_not_contact,is_volunteer,tag_list,created_at", []string{
			"1,a@example.org,false,true,true,false,true,rsvp,2024-01-02T03:04:05Z", "agreed+no:phone",
			"2,b@example.org,false,false,false,false,true,,2024-01-02T03:04:05Z", "no",
			"3,c@example.org,true,true,false,false,true,,2024-01-02T03:04:05Z", "bounced",
			"4,d@example.org,false,true,false,true,true,,2024-01-02T03:04:05Z", "objected",
			"5,e@example.org,false,true,false,false,,unsubscribed-2024,2024-01-02T03:04:05Z", "no",
		}},
		{"Sendy", "Sendy", "Name,Email,Last activity,Status", []string{
			"A,a@example.org,2024-01-02 03:04:05,Subscribed", "NO_TIME",
			"B,b@example.org,2024-01-02 03:04:05,Marked as spam", "objected",
			"C,c@example.org,2024-01-02 03:04:05,Unconfirmed", "nothing",
		}},
		{"CiviCRM", "CiviCRM",
			"Contact ID,Display Name,Email,Do Not Email,No Bulk Emails (User Opt Out),On Hold",
			[]string{
				"1,A,a@example.org,No,No,No", "nothing",
				"2,B,b@example.org,Yes,No,No", "no",
				"3,C,c@example.org,No,Yes,No", "no",
				"4,D,d@example.org,No,No,Yes", "bounced",
			}},
		{"a form", "CSV", "Timestamp,E-Mail,Ich möchte den Newsletter erhalten", []string{
			"2024-01-02 03:04:05,a@example.org,Ja", "agreed",
			"2024-01-02 03:04:05,b@example.org,Nein danke", "no",
			`2024-01-02 03:04:05,c@example.org,"Ja, aber nur im Sommer"`, "UNKNOWN_STATUS",
		}},
		{"Substack", "Substack", "email,active_subscription,expiry,email_disabled,created_at",
			[]string{
				"a@example.org,false,,false,2024-01-02T03:04:05.000Z", "nothing",
				"b@example.org,true,,true,2024-01-02T03:04:05.000Z", "no",
			}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			list := tt.header + "\n"
			for i := 0; i < len(tt.rows); i += 2 {
				list += tt.rows[i] + "\n"
			}
			r := openList(t, exportOptions, writeList(t, "export.csv", list))
			if got := r.Schemas()[0].Format; got != tt.format {
				t.Errorf("detected format = %s, want %s", got, tt.format)
			}
			for i, row := range readAll(t, r) {
				if got, want := outcome(row), tt.rows[2*i+1]; got != want {
					t.Errorf("outcome(%q) = %s, want %s; events: %s",
						tt.rows[2*i], got, want, formatRow(row))
				}
			}
		})
	}
}

// TestLanguages reads a list in each language, with words that no known tool uses.
func TestLanguages(t *testing.T) {
	for _, list := range []string{
		"E-Mail-Adresse;Newsletter seit;Bestätigt am;Zustand\n" +
			"a@example.org;2.1.2024 10:11;2.1.2024 10:15;aktiv\n" +
			"b@example.org;2.1.2024 10:11;;unbestätigt\n" +
			"c@example.org;2.1.2024 10:11;2.1.2024 10:15;abgemeldet",
		"Courriel;Date d'inscription;Confirmé le;Statut\n" +
			"a@example.org;2024-01-02 10:11;2024-01-02 10:15;Abonné\n" +
			"b@example.org;2024-01-02 10:11;;En attente\n" +
			"c@example.org;2024-01-02 10:11;2024-01-02 10:15;Désabonné",
		"Correo electrónico;Fecha de alta;Confirmado el;Estado\n" +
			"a@example.org;2024-01-02 10:11;2024-01-02 10:15;Activo\n" +
			"b@example.org;2024-01-02 10:11;;Pendiente\n" +
			"c@example.org;2024-01-02 10:11;2024-01-02 10:15;Baja",
		"Indirizzo email;Data di iscrizione;Confermato il;Stato\n" +
			"a@example.org;2024-01-02 10:11;2024-01-02 10:15;Iscritto\n" +
			"b@example.org;2024-01-02 10:11;;In attesa\n" +
			"c@example.org;2024-01-02 10:11;2024-01-02 10:15;Disiscritto",
		"E-mailadres;Ingeschreven op;Bevestigd op;Status\n" +
			"a@example.org;2024-01-02 10:11;2024-01-02 10:15;Actief\n" +
			"b@example.org;2024-01-02 10:11;;In afwachting\n" +
			"c@example.org;2024-01-02 10:11;2024-01-02 10:15;Uitgeschreven",
	} {
		var got []string
		for _, row := range readList(t, exportOptions, list) {
			got = append(got, outcome(row))
		}
		if want := "confirmed asked no"; strings.Join(got, " ") != want {
			t.Errorf("outcomes(%q) = %q, want %q", list, got, want)
		}
	}
}
