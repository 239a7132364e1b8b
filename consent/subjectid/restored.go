package subjectid

// Restored undoes common mangling of an id by other tools. For example, it returns "16" for
// "16.0" and "16\n". Other ids are returned unchanged.
func Restored(id string) string {
	restored, _ := Restore(id)
	return restored
}
