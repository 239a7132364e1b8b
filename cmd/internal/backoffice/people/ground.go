package people

// ChangeOfAddress is the evidence source of the UNDELIVERABLE and INVALIDATED events that retire an
// address or number which the person gave up. Documents then name the move, and neither a bounce
// nor an invalid consent.
const ChangeOfAddress = "change of address"
