// Regenerates the outputs in golden.json with Go's text/template, configured as for the tasks of a service:
//
//	go run golden.go
package main

import (
	"encoding/json"
	"os"
	"strings"
	"text/template"
)

type platform struct{ Architecture, OS string }

type context struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Node struct {
		ID, Hostname string
		Platform     platform
	}
	Task struct{ ID, Name, Slot string }
}

// render returns nil if Go rejects the template.
func render(source string) *string {
	var data context
	data.Service.Name, data.Task.Slot, data.Node.Hostname = "web", "10", "edge"
	data.Service.Labels = map[string]string{"tier": "front", "zone": "a b"}
	join := func(args ...string) string { return strings.Join(args[1:], args[0]) }
	parsed, err := template.New("").Option("missingkey=error").Funcs(template.FuncMap{"join": join}).Parse(source)
	var out strings.Builder
	if err != nil || parsed.Execute(&out, data) != nil {
		return nil
	}
	text := out.String()
	return &text
}

func main() {
	var cases map[string]*string
	text, err := os.ReadFile("golden.json")
	if err != nil || json.Unmarshal(text, &cases) != nil {
		panic("invalid golden.json")
	}
	for source := range cases {
		cases[source] = render(source)
	}
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	if encoder.Encode(cases) != nil || os.WriteFile("golden.json", []byte(out.String()), 0o644) != nil {
		panic("failed to write golden.json")
	}
}
