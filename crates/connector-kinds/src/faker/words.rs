//! The definitions of the `faker` calls that take no arguments.

/// Returns the expression that a call without arguments expands to. Plural names, such as `harry_potter.spells`, are
/// accepted too.
pub(super) fn expression(name: &str) -> Option<String> {
    let find = |name: &str| {
        let made = MADE_OF.iter().find(|(known, _)| *known == name).map(|(_, expression)| (*expression).to_owned());
        let listed = ONE_OF.iter().find(|(known, _)| known.contains(&name));
        made.or_else(|| listed.map(|(_, words)| format!("#{{options.option '{}'}}", words.replace('|', "','"))))
    };
    find(name).or_else(|| find(name.strip_suffix('s')?))
}

/// Returns the names of all calls without arguments.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    MADE_OF.iter().map(|(name, _)| *name).chain(ONE_OF.iter().flat_map(|(names, _)| names.iter().copied()))
}

/// Call names, in lower case and without underscores, and the expressions that they expand to.
const MADE_OF: &[(&str, &str)] = &[
    (
        "address.city",
        "#{regexify '(Aarhus|Accra|Austin|Bergen|Bologna|Denver|Galway|Hanoi|Kyoto|Leipzig|Lima|Lyon|Porto|Pune|Quito|Turku)'}",
    ),
    (
        "address.country",
        "#{regexify '(Brazil|Canada|Denmark|Egypt|France|Germany|Ghana|India|Ireland|Italy|Japan|Kenya|Norway|Peru|Portugal|Spain)'}",
    ),
    ("address.fulladdress", "#{address.streetAddress}, #{address.zipCode} #{address.city}"),
    (
        "address.streetaddress",
        "#{number.numberBetween '1','300'} #{regexify '(Bridge|Church|Garden|High|Lake|Mill|Park|River|School|Station) (Road|Street|Lane)'}",
    ),
    ("address.zipcode", "#{regexify '\\d{5}'}"),
    ("bool.bool", "#{regexify '(true|false)'}"),
    ("commerce.department", "#{regexify '(Books|Clothing|Electronics|Garden|Grocery|Music|Sports|Tools|Toys)'}"),
    (
        "commerce.productname",
        "#{regexify '(Durable|Elegant|Heavy|Light|Practical|Simple|Sleek|Small) (Cotton|Glass|Leather|Paper|Steel|Wooden|Woollen) (Bag|Bench|Chair|Clock|Coat|Cup|Hat|Lamp|Table|Watch)'}",
    ),
    ("company.name", "#{name.lastName} #{regexify '(and Sons|Group|Inc|Ltd)'}"),
    ("currency.code", "#{regexify '(AUD|BRL|CAD|CHF|CNY|DKK|EUR|GBP|INR|JPY|KES|KRW|MXN|NOK|SEK|USD)'}"),
    ("internet.emailaddress", "#{regexify '[a-z]{3,10}(\\.[a-z]{3,10})?@example\\.(com|net|org)'}"),
    ("internet.ipv4address", "#{number.numberBetween '1','224'}.#{internet.octet}.#{internet.octet}.#{internet.octet}"),
    ("internet.octet", "#{number.numberBetween '0','256'}"),
    // None of these networks is private.
    (
        "internet.publicipv4address",
        "#{number.numberBetween '11','100'}.#{internet.octet}.#{internet.octet}.#{internet.octet}",
    ),
    (
        "internet.useragentany",
        "#{regexify 'Mozilla/5\\.0 \\((Macintosh|Windows NT 10\\.0|X11; Linux x86_64)\\) (Chrome|Firefox|Safari)/1\\d\\d\\.0'}",
    ),
    ("internet.uuid", "#{regexify '[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}'}"),
    (
        "name.firstname",
        "#{regexify '(Ada|Amir|Chloe|Diego|Elena|Emre|Fatima|Hana|Ivan|Jonas|Kofi|Lucia|Mei|Noah|Priya|Sven)'}",
    ),
    ("name.fullname", "#{name.firstName} #{name.lastName}"),
    (
        "name.lastname",
        "#{regexify '(Andersen|Bauer|Costa|Diallo|Fischer|Garcia|Haddad|Ito|Jones|Kim|Larsen|Mensah|Novak|Patel|Rossi|Silva)'}",
    ),
    ("name.name", "#{name.fullName}"),
    ("phonenumber.cellphone", "#{regexify '555-01\\d{2}'}"),
    ("address.buildingnumber", "#{number.numberBetween '1','300'}"),
    ("address.cityname", "#{address.city}"),
    ("address.latitude", "#{number.randomDouble '6','-90','90'}"),
    ("address.longitude", "#{number.randomDouble '6','-180','180'}"),
    ("address.postcode", "#{address.zipCode}"),
    ("address.streetname", "#{regexify '(Bridge|Church|Garden|High|Lake|Mill|Park|River) (Road|Street|Lane)'}"),
    ("app.version", "#{regexify '[1-9]\\.\\d\\.\\d'}"),
    ("book.author", "#{name.fullName}"),
    ("book.title", "#{regexify 'The (Last|Quiet|Hidden|Long) (Harbour|Winter|Orchard|Letter)'}"),
    ("business.creditcardnumber", "#{numerify '####-####-####-####'}"),
    ("code.ean13", "#{numerify '#############'}"),
    ("code.isbn10", "#{numerify '##########'}"),
    ("code.isbn13", "#{numerify '978##########'}"),
    ("commerce.brand", "#{company.name}"),
    ("commerce.price", "#{number.randomDouble '2','0','100'}"),
    ("country.capital", "#{address.city}"),
    ("country.currencycode", "#{currency.code}"),
    ("country.name", "#{address.country}"),
    ("finance.creditcard", "#{business.creditCardNumber}"),
    ("finance.iban", "#{numerify 'DE####################'}"),
    ("idnumber.valid", "#{numerify '9##-##-####'}"),
    ("internet.domainname", "#{regexify '[a-z]{4,10}\\.example'}"),
    ("internet.ipv6address", "#{regexify '2001:0db8(:[0-9a-f]{4}){6}'}"),
    ("internet.macaddress", "#{regexify '[0-9a-f]{2}(:[0-9a-f]{2}){5}'}"),
    ("internet.password", "#{regexify '[a-z0-9]{8,16}'}"),
    ("internet.privateipv4address", "10.#{internet.octet}.#{internet.octet}.#{internet.octet}"),
    ("internet.safeemailaddress", "#{internet.emailAddress}"),
    ("internet.url", "https://www.#{internet.domainName}"),
    ("internet.useragent", "#{internet.userAgentAny}"),
    ("internet.username", "#{name.username}"),
    ("lorem.paragraph", "#{lorem.sentence} #{lorem.sentence} #{lorem.sentence}"),
    ("lorem.sentence", "Lorem #{lorem.word} #{lorem.word} #{lorem.word}."),
    ("money.currencycode", "#{currency.code}"),
    ("name.title", "#{job.title}"),
    ("name.username", "#{regexify '[a-z]{3,8}\\.[a-z]{3,8}'}"),
    ("number.digit", "#{regexify '\\d'}"),
    ("number.negative", "#{number.numberBetween '-2147483648','0'}"),
    ("number.positive", "#{number.numberBetween '1','2147483647'}"),
    ("number.randomdigit", "#{regexify '\\d'}"),
    ("number.randomdigitnotzero", "#{regexify '[1-9]'}"),
    ("number.randomnumber", "#{number.numberBetween '0','1000000000'}"),
    ("phonenumber.phonenumber", "#{phoneNumber.cellPhone}"),
    ("random.nextboolean", "#{bool.bool}"),
];

/// Calls that return a random entry of a `|`-separated list.
const ONE_OF: &[(&[&str], &str)] = &[
    (&["address.state"], "Alaska|California|Colorado|Florida|Illinois|Maine|Nevada|Ohio|Oregon|Texas|Utah|Vermont"),
    (&["address.stateabbr"], "AK|CA|CO|FL|IL|ME|NV|OH|OR|TX|UT|VT"),
    (&["address.countrycode", "country.countrycode2"], "BR|CA|DE|DK|EG|ES|FR|GH|IE|IN|IT|JP|KE|NO|PE|PT"),
    (&["address.timezone"], "Africa/Nairobi|America/Lima|America/New_York|Asia/Tokyo|Australia/Sydney|Europe/Berlin"),
    (&["animal.name"], "badger|crane|dolphin|fox|heron|lynx|otter|owl|seal|wolf"),
    (&["app.name"], "Beacon|Cartwheel|Driftnet|Inkwell|Lantern|Pocketbook|Tally|Waypoint"),
    (&["beer.name"], "Amber Mile|Copper Kettle|Dark Harbour|Golden Field|Old Ferry|Winter Porter"),
    (&["beer.style"], "Bock|India Pale Ale|Lager|Pilsner|Porter|Stout|Wheat Beer"),
    (&["book.genre"], "Biography|Crime|Fantasy|History|Poetry|Science Fiction"),
    (&["business.creditcardtype"], "american_express|discover|jcb|mastercard|visa"),
    (&["color.name", "commerce.color"], "black|blue|green|grey|orange|purple|red|teal|white|yellow"),
    (&["commerce.material"], "Cotton|Glass|Leather|Paper|Steel|Wooden|Woollen"),
    (&["company.industry"], "Banking|Construction|Education|Energy|Insurance|Logistics|Retail|Software"),
    (
        &["company.profession", "job.position", "job.title"],
        "Accountant|Analyst|Architect|Designer|Engineer|Manager|Nurse|Teacher",
    ),
    (&["currency.name"], "Danish Krone|Euro|Indian Rupee|Pound Sterling|Swiss Franc|US Dollar|Yen"),
    (&["demographic.sex", "gender.binarytypes"], "Female|Male"),
    (&["food.dish"], "Curry|Dumplings|Falafel|Lasagne|Paella|Ramen|Risotto|Tacos"),
    (&["food.fruit"], "Apple|Banana|Cherry|Fig|Lemon|Mango|Pear|Plum"),
    (&["food.ingredient", "food.vegetable"], "Bean|Carrot|Garlic|Leek|Onion|Pepper|Potato|Spinach"),
    (&["internet.httpmethod"], "DELETE|GET|PATCH|POST|PUT"),
    (&["lorem.word"], "amet|dolor|elit|enim|ipsum|labore|magna|minim|sed|sit|tempor|veniam"),
    (&["name.prefix"], "Dr.|Miss|Mr.|Mrs.|Ms."),
    (&["space.planet"], "Earth|Jupiter|Mars|Mercury|Neptune|Saturn|Uranus|Venus"),
    (&["space.star"], "Altair|Antares|Deneb|Polaris|Rigel|Sirius|Spica|Vega"),
    (&["space.nasaspacecraft"], "Apollo|Atlantis|Discovery|Endeavour|Gemini|Orion"),
    (&["stock.nsdqsymbol", "stock.nysesymbol"], "ACME|BOLT|CRNE|DUNE|FERN|GLOW|HALO|IRON"),
    (&["weather.description"], "Cloudy|Fog|Rain|Snow|Sunny|Thunderstorms"),
    // Java Faker takes these from books and films; the values here are invented.
    (
        &[
            "dragonball.character",
            "drwho.character",
            "drwho.thedoctors",
            "gameofthrones.character",
            "harrypotter.character",
            "hitchhikersguidetothegalaxy.character",
            "hobbit.character",
            "lordoftherings.character",
            "pokemon.name",
            "rickandmorty.character",
            "starwars.character",
        ],
        "Alder Finch|Brisa Holloway|Corvin Ash|Dagny Thorne|Elio Marsh|Fenna Quill|Gideon Vale|Hester Crow|Ilya Frost|Juno Pike",
    ),
    (
        &[
            "gameofthrones.city",
            "harrypotter.location",
            "hitchhikersguidetothegalaxy.location",
            "hitchhikersguidetothegalaxy.planet",
            "hobbit.location",
            "lordoftherings.location",
            "rickandmorty.location",
            "starwars.planet",
        ],
        "Ashen Keep|Bramble Hollow|Cinder Bay|Duskwood|Eastmere|Fallow Moon|Glass Tower|High Fen",
    ),
    (&["gameofthrones.house", "harrypotter.house"], "Blackbriar|Goldcrest|Silverpine|Stormhold"),
    (
        &[
            "chucknorris.fact",
            "gameofthrones.quote",
            "harrypotter.quote",
            "hitchhikersguidetothegalaxy.quote",
            "rickandmorty.quote",
            "yoda.quote",
        ],
        "Every door opens twice.|Mind the last step.|Nothing keeps like a secret.|The tide does not wait.",
    ),
    (&["harrypotter.spell"], "Aperio|Celeris|Dormio|Fulgor|Glacio|Levo|Murus|Umbra"),
    (&["hitchhikersguidetothegalaxy.starship"], "Bright Errand|Distant Tuesday|Long Shot|Patient Comet|Second Thought"),
    (&["aviation.airport"], "EDDF|EGLL|EHAM|FAOR|KJFK|LFPG|RJTT|SBGR|WSSS|YSSY"),
    (&["cat.name", "dog.name"], "Biscuit|Clover|Juniper|Maple|Olive|Pepper|Smokey|Ziggy"),
    (&["team.name"], "Bergen Otters|Denver Comets|Galway Herons|Kyoto Foxes|Lima Condors|Porto Sailors"),
    (&["superhero.name"], "Captain Quartz|Doctor Gale|Iron Wren|Night Heron|Scarlet Tide|The Ember"),
    (&["superhero.power"], "Flight|Healing|Invisibility|Speed|Strength|Telepathy|Teleportation"),
];
