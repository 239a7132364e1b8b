package colname

import "testing"

func TestNamesPhones(t *testing.T) {
	for name, want := range map[string]bool{
		"Phone (work)": true, "homephone": true, "Tel. Büro": true, "mobileNumber": true,
		"Faxnummer": true, "Téléphone": true, "WhatsApp": true, "sms_no": true,
		"hotel": false, "automobile": false, "callback_id": false, "email": false, "": false,
	} {
		if got := NamesPhones(name); got != want {
			t.Errorf("NamesPhones(%q) = %t, want %t", name, got, want)
		}
	}
}
