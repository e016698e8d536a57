// Generates certificate chains with unusual and invalid parts. It encodes them itself, because crypto/x509 would refuse to.

package inputs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"slices"
	"time"
)

// chain is what one side of a handshake presents, and what the other trusts.
type chain struct {
	roots, presented [][]byte
	key              crypto.Signer
	// isDamaged is set if a random byte was changed. weir may then be stricter than Go.
	isDamaged bool
}

// holder is a name with its key.
type holder struct {
	name []byte
	key  crypto.Signer
}

// hugeKey is an RSA key that is too long for a handshake. It signs nothing.
type hugeKey struct{ crypto.Signer }

func (hugeKey) Public() crypto.PublicKey {
	return &rsa.PublicKey{N: new(big.Int).SetBit(big.NewInt(1), maxKeyBits, 1), E: 65537}
}

// A theme makes some oddities frequent, so that they meet in one chain.
type theme int

const (
	anyOddity theme = iota
	nameConstraints
	policies
	damage
	selfSignedCopies
	themes
)

// The last numbers of the object identifiers of extensions, below 2.5.29.
const (
	idSubjectKey, idKeyUsage, idNames, idBasic, idNameConstraints, idCRLPoints = 14, 15, 17, 19, 30, 31
	idPolicies, idMappings, idAuthorityKey, idPolicyConstraints, idPurposes    = 32, 33, 35, 36, 37
	idInhibitAny, idUnknown                                                    = 54, 99
)

const tagEmail, tagDNS, tagURI, tagIP = 0x81, 0x82, 0x86, 0x87

type generator struct {
	*rand.Rand
	keys  []crypto.Signer
	names int
	theme theme
}

func newGenerator(seed, stream uint64) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, stream))}
	_, edwards, _ := ed25519.GenerateKey(nil)
	g.keys = append(g.keys, edwards, sure(rsa.GenerateKey(cryptorand.Reader, 2048)), sure(ecdsa.GenerateKey(elliptic.P384(), cryptorand.Reader)))
	for range 20 {
		g.keys = append(g.keys, sure(ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)))
	}
	return g
}

func sure[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func element(tag byte, parts ...[]byte) []byte {
	encoded := sure(asn1.Marshal(slices.Concat(parts...)))
	encoded[0] = tag
	return encoded
}

func sequence(parts ...[]byte) []byte      { return element(0x30, parts...) }
func text(tag byte, value string) []byte   { return element(tag, []byte(value)) }
func raw(digits string) []byte             { return sure(hex.DecodeString(digits)) }
func oid(numbers ...int) []byte            { return sure(asn1.Marshal(asn1.ObjectIdentifier(numbers))) }
func oneOf[T any](g *generator, of ...T) T { return of[g.IntN(len(of))] }

// some returns one to three results of item.
func (g *generator) some(item func() []byte) []byte {
	items := item()
	for range oneOf(g, 0, 0, 1, 2) {
		items = append(items, item()...)
	}
	return items
}

// rarely is true for a few of the decisions in one chain, so that most have at most one fault.
func (g *generator) rarely() bool { return g.theme == anyOddity && g.IntN(14) == 0 }

// often is true for most decisions of the themes that need the part.
func (g *generator) often(of theme) bool {
	return g.theme == of && g.IntN(4) > 0 || g.theme == damage && g.IntN(5) == 0
}

func (g *generator) chain() chain {
	g.theme = theme(g.IntN(int(themes)))
	c := chain{isDamaged: g.theme == damage}
	issuer := g.holder()
	c.roots = append(c.roots, g.issue(issuer, issuer, true))
	if g.rarely() {
		c.roots = append(c.roots, g.issue(issuer, issuer, true))
	}
	if g.rarely() {
		c.presented = append(c.presented, c.roots[0])
	}
	for range g.IntN(3) {
		ca := g.holder()
		if g.IntN(8) == 0 {
			ca.name = issuer.name
		}
		// A second certificate of the CA gives a second path.
		for range oneOf(g, 1, 1, 1, 2) {
			c.presented = append(c.presented, g.issue(ca, issuer, true))
		}
		if g.rarely() {
			c.presented = append(c.presented, g.issue(issuer, ca, true))
		}
		if g.often(selfSignedCopies) {
			c.presented = append(c.presented, g.issue(ca, ca, true), g.issue(ca, ca, true))
		}
		issuer = ca
	}
	if g.rarely() {
		c.presented = append(c.presented, g.issue(holder{g.holder().name, hugeKey{}}, issuer, true))
	}
	g.Shuffle(len(c.presented), func(i, j int) { c.presented[i], c.presented[j] = c.presented[j], c.presented[i] })
	leaf := g.holder()
	c.presented, c.key = slices.Insert(c.presented, 0, g.issue(leaf, issuer, false)), leaf.key
	if g.rarely() {
		c.roots = [][]byte{oneOf(g, c.presented...)}
	}
	if g.rarely() {
		c.presented = c.presented[:1]
	}
	return c
}

func (g *generator) holder() holder {
	g.names++
	attribute := func(id int, value []byte) []byte { return element(0x31, sequence(oid(2, 5, 4, id), value)) }
	name := attribute(3, text(0x0c, fmt.Sprint("n", g.names)))
	if g.rarely() {
		name = append(name, attribute(11, text(oneOf[byte](g, 0x0c, 0x12, 0x13, 0x14, 0x16, 0x1e), oneOf(g, "12", "a@", "\xf6", "\xd8\x00")))...)
	}
	return holder{sequence(name), oneOf(g, g.keys...)}
}

func (g *generator) issue(subject, issuer holder, isCA bool) []byte {
	version, serial, key := element(0xa0, raw("020102")), raw("020101"), issuer.key
	if g.rarely() {
		version = oneOf(g, nil, nil, element(0xa0, raw("020100")), element(0xa0, raw("020101")))
	}
	if g.rarely() && g.IntN(2) == 0 {
		serial = raw(oneOf(g, "020100", "0201ff", "02020001", "02020080"))
	}
	if g.rarely() && g.IntN(2) == 0 {
		key = oneOf(g, g.keys...)
	}
	validity, extensions := g.validity(), g.extensions(isCA)
	// weir does not start with a CA file that it cannot read, so roots stay intact.
	if g.theme == damage && !slices.Equal(subject.name, issuer.name) && g.IntN(2) == 0 {
		part := oneOf(g, validity, extensions, extensions, extensions, extensions, extensions)
		part[g.IntN(len(part))] ^= 1 << g.IntN(8)
	}
	algorithm, options := g.algorithm(key)
	body := sequence(version, serial, algorithm, issuer.name, validity, subject.name,
		sure(x509.MarshalPKIXPublicKey(subject.key.Public())), element(0xa3, extensions))
	return sequence(body, algorithm, element(3, []byte{0}, sure(crypto.SignMessage(key, cryptorand.Reader, body, options))))
}

// algorithm picks one that weir has, or SHA-1, which Go refuses too.
func (g *generator) algorithm(key crypto.Signer) ([]byte, crypto.SignerOpts) {
	switch key.(type) {
	case ed25519.PrivateKey:
		return sequence(oid(1, 3, 101, 112)), crypto.Hash(0)
	case *rsa.PrivateKey:
		if g.IntN(4) == 0 {
			hash := sequence(oid(2, 16, 840, 1, 101, 3, 4, 2, 1), asn1.NullBytes)
			parameters := sequence(element(0xa0, hash), element(0xa1, sequence(oid(1, 2, 840, 113549, 1, 1, 8), hash)), raw("a203020120"))
			return sequence(oid(1, 2, 840, 113549, 1, 1, 10), parameters), &rsa.PSSOptions{SaltLength: 32, Hash: crypto.SHA256}
		}
		id := oneOf(g, 5, 11, 11, 12, 13)
		hashes := map[int]crypto.Hash{5: crypto.SHA1, 11: crypto.SHA256, 12: crypto.SHA384, 13: crypto.SHA512}
		return sequence(oid(1, 2, 840, 113549, 1, 1, id), oneOf(g, asn1.NullBytes, nil)), hashes[id]
	}
	if g.rarely() {
		id := oneOf(g, 3, 4)
		hashes := map[int]crypto.Hash{3: crypto.SHA384, 4: crypto.SHA512}
		return sequence(oid(1, 2, 840, 10045, 4, 3, id), oneOf(g, asn1.NullBytes, nil)), hashes[id]
	}
	return sequence(oid(1, 2, 840, 10045, 4, 3, 2)), crypto.SHA256
}

// validity keeps both ends hours away from the present.
func (g *generator) validity() []byte {
	hours := []int{-6, 6}
	if g.rarely() {
		hours = oneOf(g, []int{-12, -6}, []int{6, 12})
	}
	var ends []byte
	for _, hour := range hours {
		at := time.Now().UTC().Add(time.Duration(hour) * time.Hour)
		end := text(0x17, at.Format("060102150405Z"))
		if g.rarely() {
			at = at.In(time.FixedZone("", oneOf(g, -9, 0, 9)*3600))
			end = oneOf(g, text(0x18, at.Format("20060102150405Z0700")), text(0x17, at.Format("0601021504Z0700")), text(0x17, at.Format("060102150405-0700")))
		}
		ends = append(ends, end...)
	}
	return sequence(ends)
}

func (g *generator) extensions(isCA bool) []byte {
	values := map[int][]byte{idNames: sequence(text(tagDNS, servingName))}
	if isCA {
		values[idBasic] = raw("30030101ff")
		if !g.often(selfSignedCopies) {
			delete(values, idNames)
		}
	}
	if g.rarely() {
		values[idBasic] = raw(oneOf(g, "", "3000", "3003010100", "30030101ff", "30060101ff0201ff"))
	}
	if isCA && (g.rarely() || g.rarely()) {
		values[idBasic] = raw(oneOf(g, "30060101ff020100", "30060101ff020101"))
	}
	if g.rarely() || g.often(damage) {
		values[idKeyUsage] = raw(oneOf(g, "03020204", "03020284", "03020284", "03020780", "030100", "0303070080"))
	}
	if g.rarely() || g.rarely() {
		purpose := func(id int) []byte { return oid(1, 3, 6, 1, 5, 5, 7, 3, id) }
		values[idPurposes] = sequence(g.some(func() []byte { return oneOf(g, purpose(1), purpose(2), purpose(99), oid(2, 5, 29, 37, 0), nil) }))
	}
	if g.rarely() || g.often(damage) {
		values[idSubjectKey], values[idAuthorityKey] = raw("040101"), raw("3003800102")
		values[idCRLPoints] = sequence(sequence(element(0xa0, element(0xa0, text(tagURI, "http://a")))))
	}
	if g.rarely() {
		values[idUnknown] = asn1.NullBytes
	}
	g.addNames(values, isCA)
	g.addPolicies(values, isCA)
	var list []byte
	for _, id := range slices.Sorted(maps.Keys(values)) {
		var critical []byte
		if mustNotBe := id == idSubjectKey || id == idAuthorityKey; !mustNotBe && g.IntN(2) == 0 || g.rarely() {
			critical = raw("0101ff")
		}
		extension := sequence(oid(2, 5, 29, id), critical, element(4, values[id]))
		if len(values[id]) > 0 {
			list = append(list, extension...)
		}
		if g.rarely() && g.IntN(5) == 0 {
			list = append(list, extension...)
		}
	}
	return sequence(list)
}

// servingName is the name that weir expects of a server.
const servingName = "api.weir.test"

func (g *generator) addNames(values map[int][]byte, isCA bool) {
	domain := func() string {
		return oneOf(g, servingName, "API.Weir.test", "weir.test", "*.weir.test", "*.test", "xweir.test", "test", "a.api.weir.test", servingName, "weir.test.", "")
	}
	name := func() []byte {
		return oneOf(g, text(tagDNS, domain()), text(tagDNS, domain()), text(tagEmail, oneOf(g, "a@", "a@", "b@", "a..b@", "a@b@", "")+domain()),
			text(tagURI, oneOf(g, "spiffe://", "spiffe://", "https://u@", "urn:", "1:", "")+domain()+oneOf(g, "", "", ":1/a", "/%20?%", "/%", ":a")),
			element(tagIP, raw(oneOf(g, "c0000201", "c0000301", "00000000000000000000ffffc0000201", "20010db8000000000000000000000001", "c0"))),
			element(0xa4, sequence()))
	}
	subtree := func() []byte {
		base := oneOf(g, "test", "weir.test", ".weir.test", "WEIR.test", servingName, "."+servingName, "other.weir.test", "")
		ranges := []string{"c0000200ffffff00", "0000000000000000", "c0000200ff00ff00", fmt.Sprintf("%064d", 0),
			"00000000000000000000ffffc0000200ffffffffffffffffffffffffffffff00"}
		if g.theme == damage {
			ranges = append(ranges, "c000020affffff00") // with host bits
		}
		return sequence(oneOf(g, text(tagDNS, base), text(tagDNS, base), text(tagEmail, base), text(tagEmail, "a@weir.test"), text(tagURI, base),
			element(tagIP, raw(oneOf(g, ranges...))), element(0xa4, sequence())))
	}
	if g.often(nameConstraints) && (!isCA || g.IntN(4) == 0) {
		values[idNames] = sequence(oneOf(g, nil, text(tagDNS, servingName)), g.some(name))
	}
	if g.often(nameConstraints) && (isCA || g.IntN(4) == 0) {
		permitted, excluded := element(0xa0, g.some(subtree)), element(0xa1, subtree())
		values[idNameConstraints] = sequence(oneOf(g, permitted, permitted, excluded, slices.Concat(permitted, excluded)))
	}
}

func (g *generator) addPolicies(values map[int][]byte, isCA bool) {
	first, second, anyPolicy := oid(1, 2, 1), oid(1, 2, 2), oid(2, 5, 29, 32, 0)
	count := func(tag byte) []byte {
		return oneOf(g, nil, element(tag, []byte{0}), element(tag, []byte{0}), element(tag, []byte{1}), element(tag, []byte{2}))
	}
	if g.often(policies) || g.often(policies) {
		values[idPolicies] = sequence(oneOf(g, sequence(first), sequence(second), sequence(anyPolicy), append(sequence(first), sequence(anyPolicy)...)))
	}
	if g.often(policies) {
		values[idPolicyConstraints] = sequence(count(0x80), count(0x81))
	}
	if isCA && g.often(policies) && g.IntN(2) == 0 {
		values[idMappings] = sequence(oneOf(g, sequence(first, second), sequence(first, second), sequence(second, first), sequence(first, anyPolicy)))
	}
	if isCA && g.often(policies) && g.IntN(2) == 0 {
		values[idInhibitAny] = count(2)
	}
}
