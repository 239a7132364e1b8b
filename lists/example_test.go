package lists_test

import (
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/consentd/consentd/lists"
)

const calls = `Kundennummer;Anruf am;Ergebnis
K-1001;24.07.2024 10:30;Formular 77
K-1002;am Montag;Formular 78
`

func ExampleOpen() {
	r, err := lists.Open([]string{"-"}, lists.Options{
		Format:     lists.CSV,
		Permission: "newsletter/phone",
		Zone:       time.UTC,
		Columns:    map[string]string{"granted_at": "Anruf am", "proof": "Ergebnis"},
		Stdin:      strings.NewReader(calls),
	})
	if err != nil {
		log.Fatal(err)
	}
	row, err := r.Next()
	for ; err == nil; row, err = r.Next() {
		if row.Err != nil {
			fmt.Printf("line %d can't be used\n", row.Line)
		}
		for _, event := range row.Events {
			fmt.Println(row.Subject, event.GetKind(), event.GetOccurredAt().AsTime())
		}
	}
	if !errors.Is(err, io.EOF) {
		log.Fatal(err)
	}
	// Output:
	// K-1001 EVENT_KIND_GRANTED 2024-07-24 10:30:00 +0000 UTC
	// line 3 can't be used
}

func ExampleWriter() {
	r, err := lists.Open([]string{"-"}, lists.Options{
		Format: lists.CSV, SubjectsOnly: true,
		Stdin: strings.NewReader("email,town\nanna@example.org,\"Ulm, Donau\"\n"),
	})
	if err != nil {
		log.Fatal(err)
	}
	w, err := lists.NewWriter(os.Stdout, r, "decision")
	if err != nil {
		log.Fatal(err)
	}
	for row, err := r.Next(); err == nil; row, err = r.Next() {
		if err := w.Write(row, "DENY"); err != nil {
			log.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		log.Fatal(err)
	}
	// Output:
	// email,town,decision
	// anna@example.org,"Ulm, Donau",DENY
}

// A row with an unrecognized remark produces no consent until the question about it is answered.
func ExampleReader_Questions() {
	const list = "Email,Newsletter since,Notes\nanna@example.com,2024-05-25,had enough\n"
	answers := &lists.Answers{}
	reader, err := lists.Open([]string{"-"}, lists.Options{
		Format: lists.Auto, Permission: "newsletter/email", Answers: answers,
		Stdin: strings.NewReader(list),
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, question := range reader.Questions() {
		fmt.Printf("%s: %q?\n", question.Column, question.Value)
		answers.Set(reader, question, lists.WantsNoMail)
	}
	row, err := reader.Next()
	if err := errors.Join(err, reader.Close()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(row.Subject, row.Events[0].GetKind())
	// Output:
	// Notes: "had enough"?
	// anna@example.com EVENT_KIND_WITHDRAWN
}
